// The shapes of schedules, autoscaling, volumes and rebalancing. `docs/reference/openapi.yaml` defines them.

export interface ScheduleStatus {
  /** Empty after the removal of the label. */
  Schedule: string;
  Timezone: string;
  Suspended: boolean;
  NextRunAt: string | null;
  LastSuccessAt: string | null;
  /** Newest first. */
  Runs: Run[];
}

export interface Run {
  /** `null` for skipped occurrences. */
  Number: number | null;
  State: "running" | "succeeded" | "failed" | "timed-out" | "replaced" | "skipped";
  /** `null` if a client has started the run. */
  ScheduledAt: string | null;
  StartedAt: string;
  EndedAt: string | null;
  Message: string;
  Skipped: number;
  Tasks: { ID: string; State: string; ExitCode: number | null; Error: string }[];
}

export interface AutoscaleStatus {
  Min: number;
  Max: number;
  Replicas: number;
  Paused: boolean;
  /** Per replica, in cores, bytes, or requests per second. */
  Metrics: { Metric: "cpu" | "memory" | "requests"; Usage: number | null; Target: number }[];
  Obstacle: string | null;
  Message: string;
  /** Oldest first. */
  Decisions: { At: string; From: number; To: number; Reason: string }[];
}

export interface VolumeUse {
  Volume: string;
  Node: string;
  Sticky: boolean;
}

export interface VolumeMove {
  Volumes: string[];
  Source: string;
  Target: string;
  Phase: "copying" | "preparing" | "stopping" | "finishing" | "cancelling" | "completed" | "failed";
  Error: string;
  CopiedBytes: number;
  StartedAt: string;
}

export interface VolumeSizes {
  Volumes: { Name: string; NodeID: string; Size: number | null }[];
}

export interface Rebalance {
  Moves: TaskMove[];
  Skipped: { Service: string; Reason: string }[];
  Truncated: boolean;
}

export interface TaskMove {
  Service: string;
  Slot: number;
  From: string;
  To: string;
  State: "waiting" | "moving" | "moved" | "failed" | "cancelled";
  Error: string;
}
