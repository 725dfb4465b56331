import type { PatchOperation } from "./summaries";

/** Applies one operation of a JSON patch. Unchanged parts keep their identity, so their components do not render again. */
export function applyPatch(document: unknown, { op, path, value }: PatchOperation): unknown {
  const apply = (parent: unknown, [key, ...rest]: string[]): unknown => {
    if (Array.isArray(parent)) {
      const index = key === "-" ? parent.length : Number(key);
      if (rest.length) return parent.with(index, apply(parent[index], rest));
      return op === "remove" ? parent.toSpliced(index, 1) : parent.toSpliced(index, op === "add" ? 0 : 1, value);
    }
    const object = parent as Record<string, unknown>;
    // A computed key is always an own property, whatever a label is called.
    const copy = { ...object, [key]: rest.length ? apply(object[key], rest) : value };
    if (op === "remove" && !rest.length) delete copy[key];
    return copy;
  };
  const keys = path.split("/").slice(1);
  return apply(
    document,
    keys.map((key) => key.replaceAll("~1", "/").replaceAll("~0", "~")),
  );
}
