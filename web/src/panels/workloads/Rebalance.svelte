<!-- @component The progress of a rebalance, and the moves that failed. -->
<script lang="ts">
  import { openAction } from "../../actions/action.svelte";
  import { cancelRebalance } from "../../actions/nodes";
  import { poll } from "../../api/connection.svelte";
  import type { TaskMove } from "../../api/schema";
  import Bar from "../../components/Bar.svelte";
  import { count } from "../../lib/format";

  const SHOWN_FAILURES_MAX = 5;

  const source = poll("/swarm/rebalance");
  const moves = $derived(source.value?.Moves ?? []);
  const inState = (...states: TaskMove["State"][]) => moves.filter((move) => states.includes(move.State));
</script>

{#if source.error}
  <p class="notice warn">The state of the last rebalance could not be loaded: {source.error.message}</p>
{:else if inState("waiting", "moving", "failed").length}
  <section class="card padded" aria-label="Rebalance">
    <div class="row wrap">
      <h2 class="grow nowrap">Rebalance</h2>
      {inState("moved").length} of {count(moves.length, "task")} moved
      {#if inState("waiting").length}<button class="button" onclick={() => openAction(cancelRebalance())}>Stop</button>{/if}
    </div>
    <Bar value={inState("moved").length} total={moves.length} />
    {#each inState("failed").slice(0, SHOWN_FAILURES_MAX) as { Service, Slot, From, Error }}
      <small>{Service}.{Slot} stays on {From}: {Error}</small>
    {/each}
  </section>
{/if}
