import { can } from "../api/connection.svelte";
import { call } from "../api/http";
import type { BackupSourceStatus } from "../api/schema";
import { bytes } from "../lib/format";
import type { Action } from "./action.svelte";
import { command } from "./edit";

export const runBackup = (): Action => ({
  title: "Back up now",
  verb: "Back up",
  preview: () => ({
    effect: "This saves all covered data. Tasks with volumes pause for a moment.",
    command: command("backup run"),
    apply: () => call("post", "/swarm/backups/run", { body: { Names: [], Stack: "" } }),
  }),
});

export const verifyBackups = (): Action => ({
  title: "Verify the backups",
  verb: "Verify",
  preview: () => ({
    effect: "The leader downloads and checks all snapshots. No task pauses.",
    command: command("backup verify"),
    apply: () => call("post", "/swarm/backups/verify", { body: { Names: [], Stack: "" } }),
  }),
});

export const acceptLoss = ({ Name }: BackupSourceStatus): Action => ({
  title: `Accept the size of ${Name}`,
  verb: "Accept",
  isDestructive: true,
  preview: () => ({
    effect: "The retention applies again to the backups from before the data shrank.",
    warning: "The next backup may delete them.",
    command: command("backup accept", Name),
    apply: () => call("post", "/swarm/backups/accept", { body: { Names: [Name], Stack: "" } }),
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
