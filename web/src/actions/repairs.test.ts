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

const Node = { Kind: "node", ID: "id", Name: "h2" } as const;

test("a node that has returned is not removed", async () => {
  respondWith({ ...Node, State: "ready", Role: "worker" });
  await expect(repairAction({ Action: "remove-node", Name: "h2", Revision: null, Node })).rejects.toThrow("h2 is no longer down");
});

test("a manager that is already demoted is not promoted", async () => {
  respondWith({ ...Node, State: "down", Role: "worker" });
  await expect(repairAction({ Action: "demote-node", Name: "h2", Revision: null, Node })).rejects.toThrow("h2 is already a worker");
});

test("a backup saves only the data of its problem", async () => {
  const action = await repairAction({ Action: "run-backup", Name: "db", Revision: null });
  expect(action.preview({}).command).toBe("swarm backup run db");
});

test("a volume moves to the node that the problem names", async () => {
  const Rows = ["h1", "h3"].map((Name) => ({ ID: Name, Name, State: "ready", Availability: "active" }));
  respondWith({ Rows, Total: 2 });
  const action = await repairAction({ Action: "move-volume", Name: "db", Revision: null, Node, Target: { ...Node, Name: "h3" } });
  expect(action.fields?.to.value).toBe("h3");
});
