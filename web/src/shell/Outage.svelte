<!-- @component Explains why the page is not live. -->
<script lang="ts">
  import Unplug from "@lucide/svelte/icons/unplug";
  import { connection } from "../api/connection.svelte";
  import type { Session } from "../api/schema";

  let { session }: { session: Session } = $props();
  const others = $derived(session.Managers.filter(({ Name }) => Name !== session.Manager));
  const hasNoQuorum = $derived(connection.state === "no-quorum");
</script>

{#if hasNoQuorum || connection.state === "offline"}
  <div class="notice {hasNoQuorum ? 'bad' : 'warn'}" role="alert">
    <span class="symbol"><Unplug /></span>
    <div>
      {#if hasNoQuorum}
        <strong>No quorum: {session.Manager} cannot reach a majority of the managers</strong>
        <p>Running tasks keep serving. Changes have to wait, and this page shows what it last saw. It continues by itself.</p>
        {#if others.length}<p>Start the missing managers, or run <code>swarm doctor</code> on {session.Manager}.</p>{/if}
      {:else}
        <strong>Reconnecting to {session.Manager}…</strong>
        <p>This page shows what it last saw. It continues by itself.</p>
      {/if}
      {#if others.length}
        <p class="row wrap">
          Other managers: {#each others as { Name, URL }}<a class="link" href={URL}>{Name}</a>{/each}
        </p>
      {/if}
    </div>
  </div>
{/if}

<style>
  .notice {
    display: flex;
    gap: 8px;
    padding: 12px;
  }
</style>
