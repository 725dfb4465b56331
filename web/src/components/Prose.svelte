<!-- @component A message of the manager. The parts between backticks are commands. -->
<script lang="ts">
  import { capitalize } from "../lib/format";

  let { text }: { text: string } = $props();
  // A first word with other characters is the name of an object.
  const parts = $derived((/^[a-z]+ /.test(text) ? capitalize(text) : text).split(/`([^`]*)`/));
</script>

{#each parts as part, index}{#if index % 2}<code>{part}</code>{:else}{part}{/if}{/each}

<style>
  code {
    padding: 1px 4px;
    border-radius: 4px;
    background: var(--raised);
    color: var(--text);
  }
</style>
