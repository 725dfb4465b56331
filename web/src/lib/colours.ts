/** Red is left out, because it marks failures. */
const HUES = [265, 165, 75, 325, 220, 125, 295, 195, 100, 245];

/** Gives each name a hue that differs from those before it, as far as the palette lasts. A name keeps its hue. */
export function createPalette(): (name: string) => number {
  const hues = new Map<string, number>();
  return (name) => {
    if (!hues.has(name)) hues.set(name, HUES[hues.size % HUES.length]);
    return hues.get(name)!;
  };
}
