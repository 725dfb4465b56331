<!-- @component A plan, or the difference between two revisions. -->
<script lang="ts">
  import { toChange } from "../actions/action.svelte";
  import type { ObjectChange } from "../api/schema";
  import Changes from "./Changes.svelte";
  import Prose from "./Prose.svelte";
  import Status from "./Status.svelte";

  let { objects }: { objects: ObjectChange[] } = $props();
</script>

<ul class="column">
  {#each objects as { Kind, Name, Action, Fields, Effect }}
    <li class="column">
      <p><Status state={Action} /> <span class="muted">{Kind}</span> <strong>{Name}</strong></p>
      {#if Effect}<small><Prose text={Effect} /></small>{/if}
      {#if Fields.length}<Changes changes={Fields.map(toChange)} />{/if}
    </li>
  {/each}
</ul>

<style>
  ul {
    gap: 12px;
  }
  li {
    gap: 4px;
  }
</style>
