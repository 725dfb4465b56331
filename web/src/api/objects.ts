// The objects of the API, as far as the UI reads them. `docs/reference/openapi.yaml` and the Docker Engine API define them.

export type Labels = Record<string, string>;
export type Severity = "ok" | "warning" | "error";
export type Role = "viewer" | "operator" | "deployer" | "admin";
export type Right = "read" | "env" | "configs" | "logs" | "exec" | "scale" | "deploy" | "audit" | "users" | "cluster";
export type UpdateState = "updating" | "paused" | "completed" | "rollback_started" | "rollback_paused" | "rollback_completed";

export const STACK_LABEL = "com.docker.stack.namespace";
export const AUTOSCALE_LABEL = "swarm.autoscale";

export interface Rights {
  Role: Role;
  Stacks: string[];
  Cluster: boolean;
  Allow: Right[];
}

/** `GET /swarm/session`. It needs no leader. */
export interface Session {
  User: string;
  Rights: Rights;
  /** Every right that follows from `Rights`. */
  Granted: Right[];
  /** The host name of the manager that responds. */
  Manager: string;
  HasQuorum: boolean;
  /** Empty for a client that sees only some stacks. */
  Managers: { Name: string; URL: string }[];
}

/** A line of `GET /swarm/logs`. */
export interface LogLine {
  /** RFC 3339 with nine decimals. */
  Time: string;
  TaskID: string;
  /** For example `web.3`. */
  Task: string;
  Node: string;
  /** `system` is a notice of the manager, for example about a node that does not respond. */
  Stream: "stdout" | "stderr" | "system";
  Text: string;
}

export interface Versioned<Spec> {
  ID: string;
  Version: { Index: number };
  Spec: Spec;
  PreviousSpec?: Spec;
}

export interface ServiceSpec {
  Name: string;
  Labels?: Labels;
  Mode: { Replicated?: { Replicas: number } };
  TaskTemplate: {
    ContainerSpec: { Image: string; Env?: string[]; Args?: string[]; Labels?: Labels };
    ForceUpdate?: number;
    Networks?: { Target: string }[];
    Placement?: { Platforms?: Platform[] };
  };
  UpdateConfig?: UpdateConfig;
  RollbackConfig?: UpdateConfig;
  EndpointSpec?: { Ports: { TargetPort: number; PublishedPort: number }[] };
}

export interface Platform {
  Architecture: string;
  OS: string;
}

export interface UpdateConfig {
  Parallelism: number;
  Order?: "stop-first" | "start-first";
}

export interface NodeSpec {
  Labels?: Labels;
  Role: "manager" | "worker";
  Availability: "active" | "pause" | "drain";
}

export interface RouteStatus {
  Name: string;
  Host: string;
  Service: string;
  HealthyTasks: number;
  DesiredTasks: number;
  Certificates: { Name: string; Source: "secret" | "acme" | "cluster-ca"; Secret: string; ExpiresAt: string }[];
  Problems: { Severity: Severity; Message: string; Advice: string }[];
}

export interface StackStatus {
  Usage: Record<string, number>;
  Policy: { Restricted: boolean; Grants: { Kind: string; Value?: string }[]; Quota: Record<string, number> } | null;
}

export interface User {
  ID: string;
  Version: { Index: number };
  Name: string;
  CreatedAt: string;
  Rights: Rights;
  Credentials: { ID: string; Kind: string; ExpiresAt: string }[];
}

export interface AuditRecord {
  Sequence: number;
  Time: string;
  User: string;
  Address: string;
  Action: string;
  Object: string;
  Stack: string;
  Verdict: "allowed" | "denied";
  Detail: string;
}
