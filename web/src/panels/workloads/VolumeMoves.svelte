<!-- @component The moves of volumes that run, and the recent ones. -->
<script lang="ts">
  import { openAction } from "../../actions/action.svelte";
  import { cancelMove } from "../../actions/volumes";
  import { connection, poll } from "../../api/connection.svelte";
  import type { VolumeMoveStatus } from "../../api/schema";
  import Prose from "../../components/Prose.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { bytes, capitalize } from "../../lib/format";

  const RECENT_MS = 3_600_000;
  const STEPS: Partial<Record<VolumeMoveStatus["Phase"], string>> = {
    copying: "Copying while the tasks run",
    preparing: "Preparing the new tasks",
    stopping: "Stopping the tasks",
    finishing: "Copying the rest, and verifying",
    cancelling: "Returning to the source",
  };

  const source = poll("/swarm/volume-moves");
  const moves = $derived(source.value?.filter((move) => STEPS[move.Phase] || connection.now - Date.parse(move.StartedAt) < RECENT_MS));
</script>

{#if source.error}
  <p class="notice warn">The moves could not be loaded: {source.error.message}</p>
{:else if moves?.length}
  <section class="card" aria-label="Moves">
    <table>
      <thead><tr><th>Move</th><th>State</th><th>Started</th><th><span class="visually-hidden">Actions</span></th></tr></thead>
      <tbody>
        {#each moves as move}
          <tr>
            <td><strong>{move.Volumes.join(", ")}</strong><small>{move.Source} → {move.Target}</small></td>
            <td>
              {#if STEPS[move.Phase]}{STEPS[move.Phase]} · {bytes(move.CopiedBytes)}{:else}<Status
                  state={move.Phase === "failed" ? "failed" : "moved"}
                />{/if}
              <small><Prose text={capitalize(move.Error)} /></small>
            </td>
            <td><Time time={move.StartedAt} /></td>
            <td class="actions">
              {#if STEPS[move.Phase] && !move.Error}<button class="button" onclick={() => openAction(cancelMove(move))}>Stop</button>{/if}
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </section>
{/if}
