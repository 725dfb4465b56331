import { connection, fetchSummary } from "../api/connection.svelte";
import { call, request } from "../api/http";
import type { NodeSpec, Versioned } from "../api/objects";
import type { NodeRow } from "../api/schema";
import { capitalize, count } from "../lib/format";
import { pathTo } from "../lib/router.svelte";
import type { Action } from "./action.svelte";
import { command, pairEditor, pairs, splitPair, updateSpec } from "./edit";

const inspect = (row: NodeRow) => request<Versioned<NodeSpec>>("GET", `/nodes/${row.ID}`);

export async function drain(row: NodeRow): Promise<Action> {
  const [node, moves] = await Promise.all([inspect(row), fetchSummary("drain", { node: row.ID, limit: 200, containers: 1 })]);
  const waiting = moves.Rows.filter((move) => move.Outcome === "waits").length;
  const warnings = [
    waiting && `${count(waiting, "task")} will find no other node.`,
    ...moves.Warnings.map(({ Kind, Text }) => `${Kind === "anonymous-volume" || Kind === "task" ? Text : capitalize(Text)}.`),
    moves.Warnings.some(({ Kind }) => Kind === "volume") && "To take a volume along, move it on the page “Volumes” first.",
    moves.Total > moves.Rows.length && `This preview covers the first ${moves.Rows.length} tasks.`,
  ];
  const taskChanges = moves.Rows.map(({ Task, Outcome, Detail }) => ({
    name: Task,
    from: row.Name,
    ...(Outcome === "moves"
      ? { to: Detail }
      : { note: `It ${Outcome === "waits" ? "stops and waits" : Outcome}${Detail && ": "}${Detail}` }),
  }));
  return {
    title: `Drain ${row.Name}`,
    verb: "Drain",
    preview: () => ({
      changes: [{ name: "Availability", from: node.Spec.Availability, to: "drain" }, ...taskChanges],
      effect: `This takes ${count(moves.Total, "task")} off the node. The scheduler may still choose other nodes than these.`,
      warning: warnings.filter(Boolean).join("\n"),
      refusal: moves.QuorumRefusal,
      command: command("node update --availability drain", row.Name),
      apply: () => updateSpec("node", node, (spec) => (spec.Availability = "drain"), { quorum: "keep" }),
    }),
  };
}

export async function rebalance(): Promise<Action> {
  const { Moves, Skipped, Truncated } = await call("get", "/swarm/rebalance/plan");
  if (!Moves.length && !Skipped.length) throw new Error("No move would improve the spread.");
  return {
    title: "Rebalance the tasks",
    verb: "Rebalance",
    preview: () => ({
      changes: [
        ...Moves.map(({ Service, Slot, From, To }) => ({ name: `${Service}.${Slot}`, from: From, to: To })),
        ...Skipped.map(({ Service, Reason }) => ({ name: Service, note: `It stays: ${Reason}` })),
      ],
      refusal: Moves.length ? undefined : "No task that may move would improve the spread.",
      effect: `This moves ${count(Moves.length, "task")}. Each new task starts before the old one stops, unless it must not run twice.`,
      warning: Truncated ? "Another rebalance may move more." : "",
      command: "swarm node rebalance",
      apply: () => call("post", "/swarm/rebalance"),
    }),
  };
}

export function cancelRebalance(): Action {
  return {
    title: "Stop the rebalance",
    verb: "Stop the rebalance",
    preview: () => ({
      effect: "The waiting tasks stay where they are. A move that has begun continues.",
      command: "swarm node rebalance --cancel",
      apply: () => call("delete", "/swarm/rebalance"),
    }),
  };
}

export async function activate(row: NodeRow): Promise<Action> {
  const node = await inspect(row);
  return {
    title: `Activate ${row.Name}`,
    verb: "Activate",
    preview: () => ({
      changes: [{ name: "Availability", from: node.Spec.Availability, to: "active" }],
      effect: "The node takes new and waiting tasks again. Running tasks stay where they are.",
      command: command("node update --availability active", row.Name),
      apply: () => updateSpec("node", node, (spec) => (spec.Availability = "active")),
    }),
  };
}

export async function changeRole(row: NodeRow): Promise<Action> {
  const [node, overview] = await Promise.all([inspect(row), fetchSummary("overview", {})]);
  const role = row.Role === "worker" ? "manager" : "worker";
  const verb = role === "manager" ? "Promote" : "Demote";
  const managers = overview.Managers!.Total + (role === "manager" ? 1 : -1);
  if (!managers) throw new Error(`${row.Name} is the last manager. Promote another node first.`);
  const warnings = [
    role === "manager" && "A manager stores all secrets of the cluster.",
    row.Name === connection.session?.Manager && "This manager serves this page. Continue on another one afterwards.",
  ];
  return {
    title: `${verb} ${row.Name}`,
    verb,
    preview: () => ({
      changes: [{ name: "Role", from: node.Spec.Role, to: role }],
      effect: `The cluster then has ${count(managers, "manager")}, and can lose ${Math.floor((managers - 1) / 2) || "none"}.`,
      warning: warnings.filter(Boolean).join(" "),
      command: command(`node ${verb.toLowerCase()}`, row.Name),
      apply: () => updateSpec("node", node, (spec) => (spec.Role = role)),
    }),
  };
}

export async function changeLabels(row: NodeRow): Promise<Action> {
  const node = await inspect(row);
  const editor = pairEditor(pairs(node.Spec.Labels), "label");
  return {
    title: `Change the labels of ${row.Name}`,
    verb: "Update",
    fields: { labels: editor.field },
    preview({ labels }) {
      const edit = editor.read(labels);
      return {
        changes: edit.changes,
        effect: "A task leaves the node if its constraints no longer match.",
        command: command("node update", edit.flags, row.Name),
        apply: () => updateSpec("node", node, (spec) => (spec.Labels = Object.fromEntries(edit.pairs.map(splitPair))), { quorum: "keep" }),
      };
    },
  };
}

export function removeNode(row: NodeRow): Action {
  const force = row.State !== "down";
  return {
    title: `Remove ${row.Name}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: [{ name: "Node", from: row.Name }],
      effect: "The host needs a join token to come back.",
      warning:
        force && row.Running ? `The node still runs ${count(row.Running, "task")}. Drain it first to move them without an outage.` : "",
      command: command(force ? "node rm --force" : "node rm", row.Name),
      apply: () => request("DELETE", `/nodes/${row.ID}?force=${force}`).then(() => ({ path: pathTo("nodes") })),
    }),
  };
}

export function addNode(): Action {
  return {
    title: "Add a node",
    verb: "Show the join command",
    fields: { role: { label: "Role", value: "worker", options: ["worker", "manager"] } },
    preview: ({ role }) => ({
      effect:
        `The join command has a secret token, which makes any host a ${role} of this cluster. ` +
        `If you reach the host over SSH, \`${command("host add --role", role, "USER@HOST")}\` installs Swarm there and joins it instead.`,
      command: command("join-token", role),
      async apply() {
        const { JoinTokens } = await request<{ JoinTokens: { Worker: string; Manager: string } }>("GET", "/swarm");
        const managers = await request<{ ManagerStatus?: { Leader?: boolean; Addr: string } }[]>(
          "GET",
          '/nodes?filters={"role":["manager"]}',
        );
        const address = managers.find((node) => node.ManagerStatus?.Leader)?.ManagerStatus?.Addr;
        if (!address) throw new Error("The managers are electing a leader. Try again.");
        const text = command("join --token", role === "worker" ? JoinTokens.Worker : JoinTokens.Manager, address);
        return { output: { label: "Install Swarm on the new host, and run this there:", text } };
      },
    }),
  };
}
