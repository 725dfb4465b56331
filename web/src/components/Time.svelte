<script lang="ts">
  import { connection } from "../api/connection.svelte";
  import { relativeTime } from "../lib/format";

  let { time }: { time: string } = $props();
</script>

<time class="muted nowrap" datetime={time} title={new Date(time).toString()}>{relativeTime(time, connection.now)}</time>
