// The requests and responses of deployments. `crates/types/src/deploy` documents them.

import { request, withParams } from "./http";
import type { ServiceSpec } from "./objects";

export const stackPath = (stack: string, operation: string) => `/swarm/stacks/${encodeURIComponent(stack)}/${operation}`;

export function fetchDiff(kind: "stack" | "service", name: string, from: number, to: number): Promise<ObjectChange[]> {
  return request("GET", withParams(`/swarm/${kind}s/${encodeURIComponent(name)}/diff`, { from, to }));
}

export interface Diagnostic {
  Message: string;
  IsError: boolean;
  Line: number | null;
}

export interface ConvertResponse {
  Stack: { Services: { Spec: ServiceSpec }[] } | null;
  Source: { Text: string } | null;
  Diagnostics: Diagnostic[];
}

export interface StackPlan {
  Base: string;
  Changes: ObjectChange[];
  Errors: string[];
  Warnings: string[];
}

export interface ObjectChange {
  Kind: string;
  Name: string;
  Action: "create" | "update" | "remove";
  Fields: { Path: string; Old: string | null; New: string | null }[];
  Effect: string;
}

type Outcome = "deploying" | "rolling back" | "succeeded" | "failed" | "rolled back" | "superseded";

export interface Deployment {
  Revision: number;
  Outcome: Outcome;
  Message: string;
  Services: {
    Name: string;
    ID: string | null;
    Phase: string;
    Ready: number;
    Desired: number;
    Message: string;
    FailedTask: string | null;
  }[];
}

export interface Revision {
  Number: number;
  CreatedAt: string;
  CreatedBy: string;
  Outcome: Outcome;
  Description: string;
}

export interface CanaryStatus {
  Stable: CanaryGroup;
  Canary: CanaryGroup;
  SharePercent: number | null;
  PromotesAt: string | null;
  Message: string;
}

export interface CanaryGroup {
  Image: string;
  Running: number;
  Desired: number;
  Requests: number;
  FailedRequests: number;
}
