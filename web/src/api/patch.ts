import type { PatchOperation } from "./objects";

/** Applies one operation of a JSON patch. Unchanged parts keep their identity, so their components do not render again. */
export function applyPatch(document: unknown, { op, path, value }: PatchOperation): unknown {
  const apply = (parent: unknown, [key, ...rest]: string[]): unknown => {
    if (Array.isArray(parent)) {
      const index = key === "-" ? parent.length : Number(key);
      const items = rest.length ? [apply(parent[index], rest)] : op === "remove" ? [] : [value];
      return [...parent.slice(0, index), ...items, ...parent.slice(op === "add" && !rest.length ? index : index + 1)];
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
