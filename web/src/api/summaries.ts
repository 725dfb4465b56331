// The responses of `GET /swarm/summaries/{name}` and of `GET /swarm/watch`. `crates/summary` computes them.
// A field is never absent. Times are RFC 3339. CPU is in billionths of a core, and memory and disk space are in bytes.

import type { CanaryStatus, Deployment, Revision } from "./deployments";
import type { AuditRecord, Labels, RouteStatus, Severity, StackStatus, UpdateState, User } from "./objects";
import type { ScheduleStatus, VolumeUse } from "./workloads";

/**
 * Every page takes `offset`, `limit` (50, at most 200), `search` (a part of a name, or a prefix of an id), and `sort` (`KEY` or `-KEY`).
 * The first sort key in a comment is the default. Parameters that name an object take its name or its id.
 */
export interface Summaries {
  overview: Overview;
  /** Errors first. Filters: `stack`, `service`, `node`. */
  problems: Page<Problem>;
  /** Newest first. */
  events: Page<EventRow>;
  /** Managers first, then by name. Filters: `service` (its nodes), `unsettled=1` (nodes whose letter is not `o`). */
  map: ClusterMap;
  /** The ten best matches of `search` among all kinds. */
  search: Reference[];
  /** Sort keys: name, health, services, tasks, cpu, memory. */
  stacks: Page<StackRow>;
  /** Takes `stack`. The deployment omits unchanged services, and all services once it has succeeded. */
  stack: StackRow & { Status: StackStatus; Deployment: Deployment | null };
  /** Takes `stack` or `service`. Newest first. */
  history: Page<Revision>;
  /** Sort keys: name, health, tasks, cpu, memory, updated. Filters: `stack`, `network`, `secret`, `config`. */
  services: Page<ServiceRow>;
  /** Takes `service`. */
  service: ServiceDetail;
  /** Takes `service` or `node`. Sort keys: name, state, node, cpu, memory. */
  slots: Page<SlotRow>;
  /** Takes `task`. */
  task: TaskRow & { ContainerID: string; Addresses: string[]; CanExec: boolean };
  /** Sort keys: name, state, role, tasks, cpu, memory. */
  nodes: Page<NodeRow>;
  /** Takes `node`. */
  node: NodeDetail;
  /** What a drain of `node` would do now. Needs the right `cluster`. */
  drain: Page<DrainMove>;
  /** Sort keys: name, created. Filter: `stack`. */
  networks: Page<NetworkRow>;
  secrets: Page<PayloadRow>;
  configs: Page<PayloadRow>;
  /** Sort keys: name, node. Filters: `stack`, `node`. */
  volumes: Page<VolumeRow> & { SilentNodes: number };
  /** Sort keys: name, service, expiry. Filters: `stack`, `service`. */
  routes: Page<RouteStatus & { URL: string }> & { Enabled: boolean; CACert: string };
  /** Sort keys: name, role. Needs the right `users`. */
  users: Page<User>;
  /** Newest first. `search` also matches the user and the action. Filter: `denied=1`. Needs the right `audit`. */
  audit: Page<AuditRecord>;
  /** The last hour of `service`, `stack` or `node`, or else of everything that the client sees. */
  usage: UsageHistory;
}

export interface Page<Row> {
  /** The number of matching rows on all pages. */
  Total: number;
  Rows: Row[];
}

export type Kind = "stack" | "service" | "task" | "node" | "network" | "secret" | "config" | "volume" | "route" | "user";

export interface Reference {
  Kind: Kind;
  /** The name, for a kind without ids. */
  ID: string;
  Name: string;
}

/** `null` without a recent sample, and for the nodes of a client that sees only some stacks. */
export type Usage = { CPU: number; Memory: number } | null;

export interface Capacity {
  Total: number;
  Reserved: number;
  /** By the whole host, including processes outside of tasks. */
  Used: number | null;
}

export interface Overview {
  Nodes: { Total: number; Ready: number };
  /** `null` for a client that sees only some stacks, like `CPU` and `Memory`. */
  Managers: { Total: number; Reachable: number } | null;
  Services: { Total: number; Healthy: number };
  Tasks: { Desired: number; Running: number };
  CPU: Capacity | null;
  Memory: Capacity | null;
  /** The first ten services whose update or rollback is running. */
  Updates: Page<ServiceRow>;
}

export interface Problem {
  Severity: Severity;
  /** For example "shop_web runs 1 of 3 tasks". */
  Title: string;
  Cause: string;
  /** May be empty. Backticks enclose a command. */
  Advice: string;
  /** `null` for the whole cluster. */
  Object: Reference | null;
  /** The task whose log explains the problem. */
  TaskID: string | null;
  /** Whether a rollback of the service is a likely fix. */
  SuggestsRollback: boolean;
}

export interface EventRow {
  Time: string;
  Object: Reference;
  Action: string;
  /** For example "replicas 2 → 3". May be empty. */
  Detail: string;
}

/** From the worst to the best. `starting` lacks tasks without any error, and `stopped` has no desired task. */
export type Health = "down" | "degraded" | "updating" | "starting" | "healthy" | "scheduled" | "suspended" | "complete" | "stopped";

/** `waiting` has no node or waits for a restart, and `lost` was last seen running on a node that is down. */
export type Phase = "failed" | "lost" | "waiting" | "starting" | "stopping" | "running" | "complete" | "stopped";

export interface StackRow {
  Name: string;
  Health: Health;
  Services: number;
  Running: number;
  Desired: number;
  Usage: Usage;
}

export interface ServiceRow {
  ID: string;
  Name: string;
  /** Empty outside of a stack. */
  Stack: string;
  /** Without its digest. */
  Image: string;
  Mode: "replicated" | "global" | "replicated-job" | "global-job";
  /** What decides the tasks, if the spec does not. */
  Controller: "scheduled" | "autoscaled" | "sidecar" | null;
  Health: Health;
  /** A job counts its completed and its total tasks. */
  Running: number;
  Desired: number;
  /** `Done` counts the running tasks with the current spec. */
  Update: { State: UpdateState; Message: string; Done: number; HasCanary: boolean } | null;
  Usage: Usage;
  UpdatedAt: string;
}

export interface ServiceDetail extends ServiceRow {
  UpdatedBy: string;
  HasPreviousSpec: boolean;
  Canary: CanaryStatus | null;
  /** Each run has at most five tasks. */
  Schedule: ScheduleStatus | null;
  Primary: Reference | null;
  Sidecars: Reference[];
  Volumes: Page<VolumeUse>;
  /** For example `privileged=true`. */
  HostOptions: string[];
  Command: string[];
  /** Values are redacted without the right `env`. */
  Env: string[];
  Labels: Labels;
  Constraints: string[];
  /** As in `service ls`. */
  Ports: string[];
  Mounts: { Type: string; Source: string; Target: string; ReadOnly: boolean }[];
  /** Per task. Zero stands for none. */
  Limits: NonNullable<Usage>;
  Reservations: NonNullable<Usage>;
  Networks: Reference[];
  Secrets: Reference[];
  Configs: Reference[];
}

export interface TaskRow {
  ID: string;
  /** `web.3`, or `web.HOSTNAME` in a global service. */
  Name: string;
  Service: string;
  Node: Reference | null;
  Image: string;
  Phase: Phase;
  /** Why the task waits or failed. Otherwise empty. */
  Reason: string;
  /** The time of the last change of its state. */
  Since: string;
  /** Whether a container has run, so that a log may exist. */
  HasContainer: boolean;
  Usage: Usage;
}

/** The newest task of a slot. With `node`, only tasks that have not ended. */
export interface SlotRow extends TaskRow {
  /** The number of earlier tasks in the slot. */
  Earlier: number;
  /** The earlier tasks, newest first. Empty unless the parameter `expand` is the name of this row. */
  History: TaskRow[];
}

export interface NodeRow {
  ID: string;
  Name: string;
  Role: "leader" | "manager" | "worker";
  /** `unreachable` is a ready node whose manager does not respond. */
  State: "ready" | "unreachable" | "down" | "disconnected" | "unknown";
  Availability: "active" | "pause" | "drain";
  /** Empty for a client that sees only some stacks, whose capacities are `null`. */
  Address: string;
  Running: number;
  CPU: Capacity | null;
  Memory: Capacity | null;
}

export interface NodeDetail extends NodeRow {
  Labels: Labels;
  Platform: string;
  EngineVersion: string;
  CreatedAt: string;
  /** The file system of the engine. */
  Disk: { Total: number; Used: number } | null;
  /** `Task` is empty for a free device. */
  Devices: { Names: string[]; Task: string; Missing: boolean }[];
}

export interface DrainMove {
  Task: string;
  /** A task of a global service stops. A task that fits on no other node waits. */
  Outcome: "moves" | "stops" | "waits";
  /** The likely new node, or why the task waits. */
  Detail: string;
  /** The local volumes that stay behind. */
  Volumes: string[];
}

export interface ClusterMap extends Page<MapNode> {
  /** One letter per matching node of all pages: `x` down, `f` a task failed, `c` tasks change, `d` drained or paused, `o` settled. */
  Letters: string;
  /** The names of these nodes. */
  Names: string[];
  /** The tasks without a node. */
  Unplaced: MapTasks;
}

export type MapNode = NodeRow & MapTasks;

export interface MapTasks {
  /** At most 60 tasks by id. Tasks that have ended are left out, except for a failure whose slot does not run again yet. */
  Tasks: Record<string, [name: string, service: string, phase: Phase, isOutdated: boolean]>;
  /** The number of further tasks. */
  More: number;
}

/** The first five services that use an object. */
export type UsedBy = Page<string>;

interface StackObjectRow {
  ID: string;
  Name: string;
  Stack: string;
  CreatedAt: string;
  UsedBy: UsedBy;
}

export interface NetworkRow extends StackObjectRow {
  Driver: string;
  Subnets: string[];
  /** Some of `ingress`, `encrypted`, `internal` and `attachable`. */
  Flags: string[];
}

export interface PayloadRow extends StackObjectRow {
  /** `Services` has the versions that each service runs. */
  Versions: { Current: number; Services: Record<string, number[] | undefined> };
}

export interface VolumeRow {
  Name: string;
  Stack: string;
  Driver: string;
  Node: Reference;
  UsedBy: UsedBy;
  /** `null` if the cluster has no record of the volume on this node. */
  State: "current" | "moving" | "kept copy" | "unreachable" | null;
}

/** Samples by their time in Unix seconds. A time without a sample has no entry. `requests` and `errors` (5xx) are per second. */
export interface UsageHistory {
  /** In seconds. */
  Step: number;
  Samples: Record<string, [cpu: number, memory: number, requests: number, errors: number]>;
}

/** Sent by the client. It replaces all subscriptions. Each entry is `NAME?PARAMETERS`, and there are at most 12. */
export interface WatchRequest {
  Queries: string[];
}

/** Sent at once for a new query, at most once a second for changes, and at least every five seconds. */
export interface WatchMessage {
  /** The clock of the manager. */
  Time: string;
  /** By query. The first result, and the one after an error, is never a patch. */
  Results: Record<string, { Value: unknown } | { Patch: PatchOperation[] } | { Error: { Status: number; Message: string } }>;
}

/** RFC 6902. The path is never empty. */
export interface PatchOperation {
  op: "add" | "remove" | "replace";
  path: string;
  value?: unknown;
}
