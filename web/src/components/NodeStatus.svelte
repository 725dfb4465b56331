<script lang="ts">
  import type { NodeRow } from "../api/schema";
  import Status from "./Status.svelte";

  let { node }: { node: NodeRow } = $props();
</script>

<Status state={node.State === "ready" && node.Availability !== "active" ? node.Availability : node.State} />
