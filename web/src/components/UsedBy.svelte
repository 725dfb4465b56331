<script lang="ts">
  import type { Page } from "../api/objects";
  import { pathTo } from "../lib/router.svelte";

  let { services, note }: { services: Page<string>; note?: (service: string) => string } = $props();
</script>

{#each services.Rows as name}<a class="tag" href={pathTo("services", name)}>{name}{note?.(name)}</a>{:else}<span class="muted">
    No service
  </span>{/each}
{#if services.Total > services.Rows.length}<span class="muted">and {services.Total - services.Rows.length} more</span>{/if}
