<script lang="ts">
  import type { Usage } from "../api/schema";
  import { bytes, cpuPercent } from "../lib/format";

  let { usage }: { usage: Usage | null } = $props();
</script>

<td class="nowrap" data-label="CPU">{usage ? cpuPercent(usage.CPU) : ""}</td>
<td class="nowrap" data-label="Memory">{usage ? bytes(usage.Memory) : ""}</td>
