<!-- @component A plan, or the difference between two revisions. -->
<script lang="ts">
  import { toChange } from "../actions/action.svelte";
  import type { ObjectChange } from "../api/schema";
  import { notifyError } from "../lib/toast.svelte";
  import Changes from "./Changes.svelte";
  import Prose from "./Prose.svelte";
  import Status from "./Status.svelte";

  let { objects, fetchValues }: { objects: ObjectChange[]; fetchValues?: () => Promise<ObjectChange[]> } = $props();
  let shown = $derived(objects);
  const hidesValues = $derived(JSON.stringify(shown).includes("<redacted>"));
  const showValues = () => fetchValues?.().then((complete) => (shown = complete), notifyError);
</script>

<ul class="column">
  {#each shown as { Kind, Name, Action, Fields, Effect }}
    <li class="column">
      <p><Status state={Action} /> <span class="muted">{Kind}</span> <strong>{Name}</strong></p>
      {#if Effect}<small><Prose text={Effect} /></small>{/if}
      {#if Fields.length}<Changes changes={Fields.map(toChange)} />{/if}
    </li>
  {/each}
  {#if fetchValues && hidesValues}
    <li><button class="button" type="button" onclick={showValues}>Show values</button></li>
  {/if}
</ul>

<style>
  ul {
    gap: 12px;
  }
  li {
    gap: 4px;
  }
</style>
