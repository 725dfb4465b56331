<!-- @component The moves and restores of volumes that run, and the recent ones. -->
<script lang="ts">
  import { openAction } from "../../actions/action.svelte";
  import { cancelMove } from "../../actions/volumes";
  import { can, connection, poll } from "../../api/connection.svelte";
  import type { VolumeMoveStatus } from "../../api/schema";
  import Bar from "../../components/Bar.svelte";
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
  const RESTORE_STEPS = { ...STEPS, copying: "Downloading", finishing: "Installing the files", cancelling: "Removing the download" };

  let { onlyRestores = false }: { onlyRestores?: boolean } = $props();
  const source = poll("/swarm/volume-moves");
  const recent = $derived(source.value?.filter((move) => STEPS[move.Phase] || connection.now - Date.parse(move.StartedAt) < RECENT_MS));
  const moves = $derived(recent?.filter((move) => move.Restore || !onlyRestores));
  const noun = $derived(onlyRestores ? "Restore" : "Move");
</script>

{#if source.error}
  <p class="notice warn">The moves could not be loaded: {source.error.message}</p>
{:else if moves?.length}
  <section class="card" aria-label="{noun}s">
    <table>
      <thead><tr><th>{noun}</th><th>State</th><th>Started</th><th><span class="visually-hidden">Actions</span></th></tr></thead>
      <tbody>
        {#each moves as move}
          <tr>
            <td>
              <strong>{move.Volumes.join(", ")}</strong><small>
                {#if move.Restore}Backup of <Time time={move.Restore.TakenAt} />{:else}{move.Source}{/if} → {move.Target}
              </small>
            </td>
            <td>
              {#if STEPS[move.Phase]}
                {(move.Restore ? RESTORE_STEPS : STEPS)[move.Phase]} · {bytes(move.CopiedBytes)}
                {#if move.Restore}of {bytes(move.Restore.TotalBytes)}<Bar value={move.CopiedBytes} total={move.Restore.TotalBytes} />{/if}
              {:else}
                <Status state={move.Phase === "failed" ? "failed" : move.Restore ? "restored" : "moved"} />
              {/if}
              <small><Prose text={capitalize(move.Error)} /></small>
            </td>
            <td><Time time={move.StartedAt} /></td>
            <td class="actions">
              {#if STEPS[move.Phase] && !move.Error && can("deploy")}<button class="button" onclick={() => openAction(cancelMove(move))}>
                  Stop
                </button>{/if}
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </section>
{/if}
