<script lang="ts">
  import ChevronLeft from "@lucide/svelte/icons/chevron-left";
  import ChevronRight from "@lucide/svelte/icons/chevron-right";
  import { integer } from "../lib/format";
  import { route, setParams } from "../lib/router.svelte";

  let { total, limit, param = "offset" }: { total: number; limit: number; param?: string } = $props();
  const offset = $derived(Number(route.param(param)));
  const moveTo = (to: number) => setParams({ [param]: Math.max(0, to) || "" });

  // The last page disappears when its objects are removed.
  $effect(() => {
    if (offset && offset >= total) moveTo(Math.floor((total - 1) / limit) * limit);
  });
</script>

{#if total > limit || offset}
  <div class="row">
    <small class="nowrap">{integer(offset + 1)}–{integer(Math.min(total, offset + limit))} of {integer(total)}</small>
    <button class="icon" aria-label="Previous page" disabled={!offset} onclick={() => moveTo(offset - limit)}><ChevronLeft /></button>
    <button class="icon" aria-label="Next page" disabled={offset + limit >= total} onclick={() => moveTo(offset + limit)}>
      <ChevronRight />
    </button>
  </div>
{/if}

<style>
  div {
    margin-left: auto;
  }
</style>
