<!-- @component A cell for every node of the cluster, and a card with the tasks for those of one page. -->
<script lang="ts">
  import "../styles/tiles.css";
  import { live } from "../api/connection.svelte";
  import Empty from "../components/Empty.svelte";
  import Filter from "../components/Filter.svelte";
  import Heading from "../components/Heading.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Meter from "../components/Meter.svelte";
  import NodeStatus from "../components/NodeStatus.svelte";
  import Pager from "../components/Pager.svelte";
  import Toggle from "../components/Toggle.svelte";
  import { createPalette } from "../lib/colours";
  import { pathTo, route, setParams } from "../lib/router.svelte";
  import NodeCells from "../panels/NodeCells.svelte";
  import TaskTiles from "../panels/TaskTiles.svelte";

  const LIMIT = 12;
  /** With more tasks on a node, the tiles lose their text. */
  const NAMED_TASKS_MAX = 20;
  const LEGEND_SERVICES_MAX = 10;

  const map = live("map", () => ({
    ...Object.fromEntries(["search", "offset", "service", "unsettled"].map((name) => [name, route.param(name)])),
    limit: LIMIT,
  }));
  const hueOf = createPalette();
  const chosen = $derived(route.param("service"));
  const groups = $derived(map.value ? [...map.value.Rows, map.value.Unplaced].map(({ Tasks }) => Object.values(Tasks)) : []);
  const isDense = $derived(groups.some((tasks) => tasks.length > NAMED_TASKS_MAX));
  const services = $derived([...new Set(groups.flat().map(([, service]) => service))].sort());
  const legend = $derived(new Set([...services.slice(0, LEGEND_SERVICES_MAX), chosen].filter(Boolean)));
</script>

<Heading title="Cluster map"><Filter label="Filter nodes" /><Toggle param="unsettled" label="Only unsettled" /></Heading>

{#if map.value && map.value.Total > LIMIT}<NodeCells map={map.value} limit={LIMIT} />{/if}

<div class="row wrap" aria-busy={map.isLoading}>
  {#each legend as service}
    <button
      class="button"
      aria-pressed={chosen === service}
      onclick={() => setParams({ service: chosen === service ? "" : service, offset: "" })}
    >
      <i class="tile" style:--hue={hueOf(service)}></i>{service}
    </button>
  {/each}
  {#if services.length > legend.size}<small>and {services.length - legend.size} more</small>{/if}
  {#if map.value}<Pager total={map.value.Total} limit={LIMIT} />{/if}
</div>

<Loaded source={map}>
  {#snippet children({ Rows, Unplaced })}
    <div class={["nodes", { dense: isDense }]}>
      {#each Rows as node (node.ID)}
        <article class={["card", { down: node.State !== "ready", inactive: node.Availability !== "active" }]} aria-label={node.Name}>
          <header>
            <h2><a href={pathTo("nodes", node.ID)}>{node.Name}</a></h2>
            <small class="grow nowrap">{node.Role}</small>
            <NodeStatus {node} />
            {#if node.CPU}<div class="meters row">
                <Meter label="CPU" capacity={node.CPU} /><Meter label="Memory" capacity={node.Memory} />
              </div>{/if}
          </header>
          <div class="padded"><TaskTiles tasks={node} {isDense} {hueOf} /></div>
        </article>
      {/each}
    </div>
    {#if !Rows.length}<div class="card"><Empty title="No node matches" /></div>{/if}
    {#if Object.keys(Unplaced.Tasks).length}
      <article class="card inactive">
        <header><h2>Waiting for a node</h2></header>
        <div class="padded"><TaskTiles tasks={Unplaced} {isDense} {hueOf} /></div>
      </article>
    {/if}
    <div class="states row wrap">
      {#each ["running", "outdated", "starting", "stopping", "failed"] as state}<small class="row">
          <i class="tile {state}"></i>{state}
        </small>{/each}
    </div>
  {/snippet}
</Loaded>

<style>
  .nodes {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(100%, 310px), 1fr));
    gap: 16px;
  }
  .dense {
    grid-template-columns: repeat(auto-fill, minmax(270px, 1fr));
  }
  h2 {
    font-size: 15px;
  }
  .meters {
    width: 100%;
    gap: 12px;
  }
  .inactive {
    border: 1px dashed var(--line-strong);
    background: none;
  }
  .down {
    border-color: var(--bad);
  }
  .button {
    min-height: 28px;
    padding: 2px 10px;
    border-radius: 14px;
    font-size: 13px;
    white-space: normal;
  }
  .button[aria-pressed="false"] {
    border-color: var(--line);
  }
  i {
    --fill: 80%;
    flex: none;
    width: 13px;
    height: 13px;
    border-radius: 4px;
  }
  .states {
    --hue: 265;
    gap: 6px 18px;
  }
</style>
