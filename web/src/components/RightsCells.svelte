<!-- @component The cells "Role" and "Scope" of a user or a rule. -->
<script lang="ts">
  import type { Rights } from "../api/schema";
  import { capitalize } from "../lib/format";
  import { pathTo } from "../lib/router.svelte";

  let { rights }: { rights: Rights } = $props();
</script>

<td>
  {capitalize(rights.Role)}{#if rights.Allow.length}<small>also {rights.Allow.join(", ")}</small>{/if}
</td>
<td>
  {#if rights.Cluster}
    Whole cluster
  {:else}
    {#each rights.Stacks as stack}<a class="tag" href={pathTo("stacks", stack)}>{stack}</a>{/each}
  {/if}
</td>
