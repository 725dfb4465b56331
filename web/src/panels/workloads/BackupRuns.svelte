<!-- @component The backups and verifications that run, with the progress of their current steps. -->
<script lang="ts">
  import { poll } from "../../api/connection.svelte";
  import type { BackupStepStatus } from "../../api/schema";
  import Bar from "../../components/Bar.svelte";
  import Time from "../../components/Time.svelte";
  import { bytes } from "../../lib/format";

  const source = poll("/swarm/backup-runs");
  const hasEnded = ({ State }: BackupStepStatus) => State === "succeeded" || State === "failed";
</script>

{#if source.error}
  <p class="notice warn">The runs could not be loaded: {source.error.message}</p>
{:else if source.value?.length}
  <section class="card" aria-label="Runs">
    <ul class="divided">
      {#each source.value as { ID, IsVerification, StartedAt, Steps } (ID)}
        <li>
          <div class="row wrap">
            <h2>{IsVerification ? "Verifying" : "Backing up"}</h2>
            <small>{Steps.filter(hasEnded).length} of {Steps.length} done, started <Time time={StartedAt} /></small>
          </div>
          {#each Steps.filter(({ State }) => State === "running") as { Name, Node, DoneBytes, TotalBytes }}
            <div class="row wrap">
              <span class="grow">{Node ? `${Name} on ${Node}` : Name}</span>
              <small>{TotalBytes ? `${bytes(DoneBytes)} of ${bytes(TotalBytes)}` : DoneBytes ? bytes(DoneBytes) : "Preparing"}</small>
            </div>
            <Bar value={DoneBytes} total={TotalBytes} />
          {/each}
        </li>
      {/each}
    </ul>
  </section>
{/if}

<style>
  .divided > li {
    display: grid;
    gap: 8px;
    padding-block: 14px;
  }
</style>
