<!-- @component Fields with their old and new values. -->
<script lang="ts">
  import type { Change } from "../actions/action.svelte";
  import { shortenDigest } from "../lib/format";

  let { changes }: { changes: Change[] } = $props();
</script>

<dl class="card">
  {#each changes as { name, from, to, note }}
    <dt>{name}</dt>
    <dd>
      {#if from !== undefined}<del class="bad">{shortenDigest(from) || '""'}</del>{/if}
      {#if from !== undefined && to !== undefined}→{/if}
      {#if to !== undefined}<ins class="good">{shortenDigest(to) || '""'}</ins>{/if}
      {#if note}<small class="warn toned">{note}</small>{/if}
    </dd>
  {/each}
</dl>

<style>
  dl {
    grid-template-columns: fit-content(55%) minmax(0, 1fr);
    padding: 10px 12px;
    border-radius: 8px;
  }
  del,
  ins {
    padding: 2px 5px;
    border-radius: 4px;
    background: var(--tint);
    color: var(--tone);
    font: 12.5px var(--mono);
  }
  ins,
  del:not(:last-child) {
    text-decoration: none;
  }
</style>
