import { fetchSummary } from "../api/connection.svelte";
import { call } from "../api/http";
import type { VolumeMoveStatus, VolumeRow } from "../api/schema";
import type { Action } from "./action.svelte";
import { command } from "./edit";

export async function moveVolume({ Name, Node }: Pick<VolumeRow, "Name" | "Node">, target?: string): Promise<Action> {
  const { Rows, Total } = await fetchSummary("nodes", { limit: 200 });
  const targets = Rows.filter((node) => node.ID !== Node.ID && node.State === "ready" && node.Availability === "active");
  const options = Total > Rows.length ? undefined : targets.map((node) => node.Name);
  if (options?.length === 0) throw new Error("No other node is ready and active.");
  if (target && options && !options.includes(target)) throw new Error(`${target} is not ready and active.`);
  return {
    title: `Move ${Name}`,
    verb: "Move",
    fields: { to: { label: "To the node", options, value: target ?? options?.[0] } },
    preview: ({ to }) => ({
      changes: [{ name: Name, from: Node.Name, to }],
      effect: `Its tasks run during the copy, and stop for the last changes. Their other volumes move too. ${Node.Name} keeps its copy.`,
      command: command("volume move --from", Node.Name, Name, to),
      apply: () => call("post", "/swarm/volumes/{id}/move", { id: Name, query: { from: Node.ID, to } }),
    }),
  };
}

export function cancelMove({ Volumes: [name], Source, Restore }: VolumeMoveStatus): Action {
  const operation = Restore ? "restore" : "move";
  return {
    title: `Stop the ${operation} of ${name}`,
    verb: `Stop the ${operation}`,
    preview: () => ({
      effect: `The data and the tasks stay on ${Source}.`,
      command: command(`volume ${operation} --cancel`, name),
      apply: () => call("post", "/swarm/volumes/{id}/cancel-move", { id: name }),
    }),
  };
}

export function adoptCopy({ Name, Node }: VolumeRow): Action {
  return {
    title: `Return to ${Name} on ${Node.Name}`,
    verb: "Adopt",
    isDestructive: true,
    preview: () => ({
      effect: `Its services must be scaled to 0. They then start on ${Node.Name}. The present data stays on its node.`,
      warning: "The tasks no longer see what they have written since this copy was replaced.",
      command: command("volume adopt --force", Name, Node.Name),
      apply: () => call("post", "/swarm/volumes/{id}/adopt", { id: Name, query: { node: Node.ID, force: true } }),
    }),
  };
}

export function forgetVolume({ Name, Node, State }: VolumeRow): Action {
  const isAwaited = State === "lost" || State === "unreachable";

  let warning = "";
  if (isAwaited) warning = "They start without the data. To start them from a backup, use Restore on the page Backups instead.";
  if (State === "newer copy") warning = "This copy may have writes that exist nowhere else. It becomes a kept copy, which can be removed.";

  return {
    title: `Forget ${Name} on ${Node.Name}`,
    verb: "Forget",
    isDestructive: true,
    preview: () => ({
      effect: `Tasks no longer ${isAwaited ? "wait for" : "need the data on"} ${Node.Name}. This deletes nothing on that host.`,
      warning,
      command: command("volume forget --node", Node.Name, Name),
      apply: () => call("post", "/swarm/volumes/{id}/forget", { id: Name, query: { node: Node.ID } }),
    }),
  };
}

export function removeKeptCopy({ Name, Node }: VolumeRow): Action {
  return {
    title: `Remove the copy of ${Name} on ${Node.Name}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      effect: "This deletes the files that the node had when the volume moved or was forgotten.",
      warning: "It cannot come back. After a forget or a restore, this may be the only copy of the data.",
      command: command("volume rm --node", Node.Name, Name),
      async apply() {
        const { Rows } = await fetchSummary("volumes", { node: Node.ID, search: Name, limit: 200 });
        const isKept = Rows.some((row) => row.Name === Name && row.State === "kept copy");
        if (!isKept) throw new Error("This is no longer a kept copy, so nothing was removed.");
        return call("delete", "/swarm/volumes/{id}", { id: Name, query: { node: Node.ID } });
      },
    }),
  };
}
