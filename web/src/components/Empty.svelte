<!-- @component Explains why there is nothing to show. -->
<script lang="ts">
  import Inbox from "@lucide/svelte/icons/inbox";
  import TriangleAlert from "@lucide/svelte/icons/triangle-alert";
  import type { Snippet } from "svelte";
  import Prose from "./Prose.svelte";

  let { title, text = "", isError = false, children }: { title: string; text?: string; isError?: boolean; children?: Snippet } = $props();
</script>

<div>
  <span class="symbol {isError ? 'bad' : 'idle'}">
    {#if isError}<TriangleAlert />{:else}<Inbox />{/if}
  </span>
  <strong>{title}</strong>
  {#if text}<p class="muted"><Prose {text} /></p>{/if}
  {@render children?.()}
</div>

<style>
  div {
    display: grid;
    justify-items: center;
    gap: 8px;
    max-width: 560px;
    margin: auto;
    padding: 40px 20px;
    text-align: center;
  }
</style>
