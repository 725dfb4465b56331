<!-- @component The schedule of a job, and its runs. -->
<script lang="ts">
  import { openAction } from "../../actions/action.svelte";
  import { controlJob } from "../../actions/workloads";
  import { can, connection } from "../../api/connection.svelte";
  import type { RunStatus, ScheduleStatus, ServiceRow } from "../../api/schema";
  import Empty from "../../components/Empty.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { capitalize, count, duration } from "../../lib/format";
  import { pathTo } from "../../lib/router.svelte";

  let { service, schedule }: { service: ServiceRow; schedule: ScheduleStatus } = $props();
  const toggle = $derived(schedule.Suspended ? "Resume" : "Suspend");
  const seconds = ({ StartedAt, EndedAt }: RunStatus) =>
    Math.max(0, (EndedAt ? Date.parse(EndedAt) : connection.now) - Date.parse(StartedAt)) / 1000;
</script>

<section class="card" aria-label="Runs">
  <header>
    <div class="grow" style:flex-basis="260px">
      <h2>Runs</h2>
      <small>
        {#if schedule.Schedule}<code>{schedule.Schedule}</code> in {schedule.Timezone}{:else}No schedule{/if}
        {#if schedule.Suspended}· suspended{:else if schedule.NextRunAt}· next <Time time={schedule.NextRunAt} />{/if}
        {#if schedule.LastSuccessAt}· last success <Time time={schedule.LastSuccessAt} />{/if}
      </small>
    </div>
    {#if can("scale") && schedule.Schedule}
      <button class="button" onclick={() => openAction(controlJob(service, toggle))}>{toggle}</button>
      <button class="button primary" onclick={() => openAction(controlJob(service, "Run"))}>Run now</button>
    {/if}
  </header>
  {#if schedule.Runs.length}
    <table>
      <thead><tr><th>Run</th><th>Outcome</th><th>Started</th><th>Took</th><th>Tasks and logs</th></tr></thead>
      <tbody>
        {#each schedule.Runs as run}
          <tr>
            <td>
              <strong>{run.Number ? `Run ${run.Number}` : count(run.Skipped, "run")}</strong>
              {#if !run.ScheduledAt}<span class="tag">by hand</span>{/if}
              <small>{capitalize(run.Message)}</small>
            </td>
            <td><Status state={run.State} /></td>
            <td><Time time={run.StartedAt} /></td>
            <td class="nowrap">{run.Number && duration(seconds(run))}</td>
            <td>
              {#each run.Tasks as { ID, State, ExitCode, Error }}
                <a class="tag" href={pathTo("tasks", ID)} title={Error}>{ExitCode === null ? State : `exit ${ExitCode}`}</a>
              {/each}
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  {:else}
    <Empty title="No runs yet" />
  {/if}
</section>
