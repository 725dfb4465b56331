import { expect, test, vi } from "vitest";
import type { Versioned } from "../api/objects";
import { command, pairEditor, updateSpec } from "./edit";

const service = (index: number, Image: string) =>
  ({ ID: "web", Version: { Index: index }, Spec: { Image } }) as Versioned<{ Image: string }>;

/** Returns the paths of the writes. */
function respondWith(...responses: [number, unknown][]): string[] {
  const writes: string[] = [];
  vi.stubGlobal("localStorage", { getItem: () => null });
  vi.stubGlobal("fetch", async (path: string, { method }: RequestInit) => {
    if (method === "POST") writes.push(path);
    const [status, body] = responses.shift()!;
    return new Response(JSON.stringify(body), { status });
  });
  return writes;
}

test("an update is repeated if only the version has changed", async () => {
  const writes = respondWith([200, service(2, "a")], [500, { message: "update out of sequence" }], [200, service(3, "a")], [200, {}]);
  await updateSpec("service", service(1, "a"), (spec) => (spec.Image = "b"));
  expect(writes).toEqual(["/services/web/update?version=2", "/services/web/update?version=3"]);
});

test("an update never undoes the change of another client", async () => {
  const writes = respondWith([200, service(2, "other")]);
  await expect(updateSpec("service", service(1, "a"), () => {})).rejects.toThrow("nothing was applied");
  expect(writes).toEqual([]);
});

test("an edited pair keeps its place, and a pair that is not shown stays", () => {
  const { field, read } = pairEditor(["A=1", "KEY=one\ntwo", "B=2", "C=3"], "env");
  expect(field.value).toBe("A=1\nB=2\nC=3");
  expect(read("D=4\nB=5\nA=1")).toMatchObject({ pairs: ["A=1", "KEY=one\ntwo", "B=5", "D=4"] });
  expect(() => read("no pair")).toThrow("is not NAME=VALUE");
});

test("a command quotes the values that a deployer has chosen", () => {
  expect(command("service update", ["--env-add", "A=$HOME x"], "web")).toBe("swarm service update --env-add 'A=$HOME x' web");
});
