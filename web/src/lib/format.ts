const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const integers = new Intl.NumberFormat("en");

export const integer = (value: number) => integers.format(value);
export const decimal = (value: number) => digits.format(Math.round(value * 1000) / 1000);
export const count = (value: number, noun: string) => `${integer(value)} ${noun}${value === 1 ? "" : "s"}`;
export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
export const cores = (nanos: number) => `${decimal(nanos / 1e9)} ${nanos === 1e9 ? "core" : "cores"}`;

/** As in `docker stats`, 100% is one core. */
export const cpuPercent = (nanos: number) => `${decimal(Math.round(nanos / 1e5) / 100)}%`;

export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${decimal(value / 1024 ** power)} ${units[power]}`;
}

export function duration(seconds: number): string {
  const [size, unit] = seconds < 60 ? [1, "s"] : seconds < 3600 ? [60, "min"] : seconds < 172_800 ? [3600, "h"] : [86_400, "days"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

export function relativeTime(time: string, nowMs: number): string {
  const seconds = (nowMs - Date.parse(time)) / 1000;
  if (Math.abs(seconds) < 5) return "just now";
  return seconds > 0 ? `${duration(seconds)} ago` : `in ${duration(-seconds)}`;
}

export const shortenDigest = (image: string) => image.replace(/(@sha256:\w{12})\w{52}$/, "$1…");
