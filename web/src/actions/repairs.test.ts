import { expect, test, vi } from "vitest";
import { repairAction } from "./repairs";

// The router needs a page.
vi.mock("../lib/router.svelte", () => ({ pathTo: (...parts: string[]) => parts.join("/") }));

/** Returns the paths of the writes. */
function respondWith(body: unknown): string[] {
  const writes: string[] = [];
  vi.stubGlobal("localStorage", { getItem: () => null });
  vi.stubGlobal("fetch", async (path: string, { method }: RequestInit) => {
    if (method?.toUpperCase() === "POST") writes.push(path);
    return new Response(JSON.stringify(body));
  });
  return writes;
}

const service = { ID: "id", Version: { Index: 7 }, Revision: 2 };
const rollback = { Action: "roll-back-service", Name: "web", Revision: 2 } as const;

test("a stack returns to the revision that the problem names", async () => {
  const writes = respondWith({ Base: "seen", Changes: [], Errors: [], Warnings: [] });
  const action = await repairAction({ Action: "roll-back-stack", Name: "shop", Revision: 3 });
  await action.preview({}).apply();
  expect(action.title).toBe("Roll shop back to revision 3");
  expect(writes.at(-1)).toBe("/swarm/stacks/shop/rollback?to=3&base=seen");
});

test("a paused rollback continues, and does not swap the specs again", async () => {
  const writes = respondWith({ ...service, Method: "resume" });
  await (await repairAction(rollback)).preview({}).apply();
  expect(writes).toEqual(["/swarm/services/id/rollback?version=7"]);
});

test("a service that is rolled back gets no dialog", async () => {
  respondWith({ ...service, Method: "stay" });
  await expect(repairAction(rollback)).rejects.toThrow("already rolled back to revision 2");
});
