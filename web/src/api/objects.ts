// Docker's objects, as far as the UI reads them. `npm run types` generates all others into `schema.d.ts`.

import type { Rights } from "./schema";

export type Labels = Record<string, string>;
export type Right = Rights["Allow"][number];

export const STACK_LABEL = "com.docker.stack.namespace";
export const AUTOSCALE_LABEL = "swarm.autoscale";

export interface Page<Row> {
  Total: number;
  Rows: Row[];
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
  EndpointSpec?: { Ports: { TargetPort: number; PublishedPort: number }[] };
}

export interface Platform {
  Architecture: string;
  OS: string;
}

export interface NodeSpec {
  Labels?: Labels;
  Role: "manager" | "worker";
  Availability: "active" | "pause" | "drain";
}

/** RFC 6902. The path is never empty. */
export interface PatchOperation {
  op: "add" | "remove" | "replace";
  path: string;
  value?: unknown;
}
