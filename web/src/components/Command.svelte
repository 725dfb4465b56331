<script lang="ts">
  import Check from "@lucide/svelte/icons/check";
  import Copy from "@lucide/svelte/icons/copy";
  import { notifyError } from "../lib/toast.svelte";

  let { text }: { text: string } = $props();
  let copied = $state("");
  const copy = () => navigator.clipboard.writeText(text).then(() => (copied = text), notifyError);
</script>

<div class="row">
  <pre class="grow">{text}</pre>
  <button type="button" class="icon" aria-label={copied === text ? "Copied" : "Copy"} onclick={copy}>
    {#if copied === text}<Check />{:else}<Copy />{/if}
  </button>
</div>

<style>
  div {
    padding: 5px 5px 5px 12px;
    border-radius: 8px;
    background: var(--raised);
    text-align: left;
  }
</style>
