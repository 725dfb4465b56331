import { can } from "../api/connection.svelte";
import { call } from "../api/http";
import type { BackupSourceStatus, VolumeRow } from "../api/schema";
import { bytes } from "../lib/format";
import type { Action } from "./action.svelte";
import { command } from "./edit";

/** Without names, it covers all data. */
export const runBackup = (...Names: string[]): Action => ({
  title: Names.length ? `Back up ${Names.join(", ")} now` : "Back up now",
  verb: "Back up",
  preview: () => ({
    effect: `This saves ${Names.join(", ") || "all covered data"}. Tasks with volumes pause for a moment.`,
    command: command("backup run", Names),
    apply: () => call("post", "/swarm/backups/run", { body: { Names, Stack: "" } }),
  }),
});

export const verifyBackups = (...Names: string[]): Action => ({
  title: Names.length ? `Verify the backups of ${Names.join(", ")}` : "Verify the backups",
  verb: "Verify",
  preview: () => ({
    effect: "The leader downloads and checks all snapshots. No task pauses.",
    command: command("backup verify", Names),
    apply: () => call("post", "/swarm/backups/verify", { body: { Names, Stack: "" } }),
  }),
});

export const acceptLoss = ({ Name, Node, NodeID }: BackupSourceStatus): Action => ({
  title: `Accept the size of ${Name}`,
  verb: "Accept",
  isDestructive: true,
  preview: () => ({
    effect: "The retention applies again to the backups from before the data shrank.",
    warning: "The next backup may delete them.",
    command: command("backup accept", ...(NodeID ? ["--node", Node] : []), Name),
    apply: () => call("post", "/swarm/backups/accept", { body: { Names: [Name], Stack: "", Node: NodeID } }),
  }),
});

export async function restoreVolume({ ID, Name, Node, NodeID }: BackupSourceStatus): Promise<Action> {
  const { Sources } = await call("get", "/swarm/backups", { query: { name: Name } });
  const snapshots = Sources.find((source) => source.ID === ID)?.Snapshots ?? [];
  const options = snapshots.map(({ ID, Time, Bytes }) => `${new Date(Time).toLocaleString()} · ${bytes(Bytes)} · ${ID.slice(0, 8)}`);
  return {
    title: `Restore ${Name}`,
    verb: "Restore",
    fields: {
      backup: { label: "Backup", options, value: options[0], isWide: true },
      beside: { label: "As a new volume", isOptional: true },
      ...(can("cluster") && { node: { label: "On another node", isOptional: true } }),
    },
    preview({ backup, beside, node }) {
      const at = snapshots[options.indexOf(backup)].Time;
      const flags = [...(node ? ["--node", node] : []), ...(beside ? ["--as", beside] : [])];
      return {
        effect: beside
          ? `The new volume ${beside} gets the files. No task stops.`
          : "Its tasks restart on the files of the backup. Their other volumes return to the same time. The present data stays as a newer copy.",
        warning: beside ? "" : "The tasks no longer see what they have written since this backup.",
        command: command("volume restore --from", Node, "--at", at, ...flags, Name),
        apply: () => call("post", "/swarm/volumes/{id}/restore", { id: Name, query: { from: NodeID ?? Node, at, node, as: beside } }),
      };
    },
  };
}

export async function restoreNode({ Node }: Pick<VolumeRow, "Node">): Promise<Action> {
  const { Restores, Obstacles, Omissions } = await call("get", "/swarm/volume-restore-plan", { query: { from: Node.ID } });
  const cutOff = `If ${Node.Name} is only cut off, a database there may still accept writes. Switch that host off first.`;

  /** One refusal holds back no other volume. */
  async function startAll(node: string) {
    const refusals: string[] = [];
    for (const { Volume, From } of Restores) {
      await call("post", "/swarm/volumes/{id}/restore", { id: Volume, query: { from: From, node } }).catch((error: Error) =>
        refusals.push(`${Volume} is not restored: ${error.message}.`),
      );
    }

    if (refusals.length === Restores.length) throw new Error(refusals.join(" "));
    return { Warnings: refusals };
  }

  return {
    title: `Restore all data of ${Node.Name}`,
    verb: "Restore",
    fields: { node: { label: "On the node", isOptional: true } },
    preview: ({ node }) => ({
      changes: Restores.map(({ Volumes }) => ({ name: Volumes.join(", "), from: Node.Name, to: node || "a node that fits" })),
      effect: "The tasks start on the files of the last backup, without the writes since.",
      warning: [cutOff, ...Obstacles, ...Omissions].join("\n"),
      command: command("volume restore --all --from", Node.Name, ...(node ? ["--node", node] : [])),
      apply: () => startAll(node),
    }),
  };
}
