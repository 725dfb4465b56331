<!-- @component The load of an autoscaled service against its targets, and the last decisions. -->
<script lang="ts">
  import { poll } from "../../api/connection.svelte";
  import Bar from "../../components/Bar.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Prose from "../../components/Prose.svelte";
  import Time from "../../components/Time.svelte";
  import { bytes, capitalize, cores, decimal } from "../../lib/format";
  import { route } from "../../lib/router.svelte";

  const METRICS = {
    cpu: { name: "CPU", format: (value: number) => cores(value * 1e9) },
    memory: { name: "Memory", format: bytes },
    requests: { name: "Requests", format: (value: number) => `${decimal(value)}/s` },
  };

  const source = poll("/swarm/services/{id}/autoscale", route.id);
</script>

<section class="card" aria-label="Autoscaling">
  <header><h2>Autoscaling</h2></header>
  <Loaded {source}>
    {#snippet children(status)}
      <div class="column padded">
        {#if status.Message}<p class={status.Obstacle ? "notice warn" : "muted"}><Prose text="{capitalize(status.Message)}." /></p>{/if}
        <div class="columns" style:--width="200px">
          <div>
            <div class="row">
              <h3 class="grow">Replicas</h3>
              {status.Replicas}
            </div>
            <Bar value={status.Replicas} total={status.Max} mark={status.Min} />
            <small>Between {status.Min} and {status.Max}</small>
          </div>
          {#each status.Metrics as { Metric, Usage, Target }}
            <div>
              <div class="row">
                <h3 class="grow">{METRICS[Metric].name} per replica</h3>
                {Usage === null ? "No sample" : METRICS[Metric].format(Usage)}
              </div>
              <Bar value={Usage ?? 0} total={2 * Target} mark={Target} tone={(Usage ?? 0) > Target ? "warn" : "good"} />
              <small>Target {METRICS[Metric].format(Target)}</small>
            </div>
          {/each}
        </div>
      </div>
      {#if status.Decisions.length}
        <table>
          <thead><tr><th>Decision</th><th>Reason</th><th>When</th></tr></thead>
          <tbody>
            {#each [...status.Decisions].reverse() as { At, From, To, Reason }}
              <tr><td class="nowrap"><strong>{From} → {To}</strong></td><td>{Reason}</td><td><Time time={At} /></td></tr>
            {/each}
          </tbody>
        </table>
      {/if}
    {/snippet}
  </Loaded>
</section>
