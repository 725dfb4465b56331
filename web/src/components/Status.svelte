<!-- @component The state of any object, as a word and a colour. -->
<script lang="ts">
  import { capitalize } from "../lib/format";

  const TONES = {
    good: [
      "healthy",
      "running",
      "ready",
      "allowed",
      "connected",
      "succeeded",
      "done",
      "create",
      "scheduled",
      "moved",
      "resolved",
      "ok",
      "restored",
    ],
    busy: ["updating", "starting", "stopping", "connecting", "deploying", "rolling back", "canary", "update", "moving"],
    warn: [
      "degraded",
      "waiting",
      "drain",
      "pause",
      "unknown",
      "rolled back",
      "skipped",
      "suspended",
      "left behind",
      "newer copy",
      "warning",
      "shrunk",
      "prune failed",
      "missing",
    ],
    bad: [
      "down",
      "failed",
      "lost",
      "unhealthy",
      "outdated",
      "unreachable",
      "disconnected",
      "denied",
      "remove",
      "timed-out",
      "error",
      "overdue",
      "verification failed",
    ],
  };
  const WORDS: Record<string, string> = { ok: "saved", drain: "drained", pause: "paused", "timed-out": "timed out" };

  let { state }: { state: string } = $props();
  const tone = $derived(Object.entries(TONES).find(([, states]) => states.includes(state))?.[0] ?? "idle");
</script>

<span class={tone}>{capitalize(WORDS[state] ?? state)}</span>

<style>
  span {
    display: inline-flex;
    align-items: center;
    gap: 6px;
    padding: 2px 9px;
    border-radius: 99px;
    background: var(--tint);
    color: var(--tone);
    font-size: 12.5px;
    font-weight: 550;
    white-space: nowrap;
  }
  span::before {
    content: "";
    width: 6px;
    height: 6px;
    border-radius: 50%;
    background: currentColor;
  }
</style>
