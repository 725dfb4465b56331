<!-- @component The tasks of a service or a node by slot. A row unfolds its earlier tasks. -->
<script lang="ts">
  import ScrollText from "@lucide/svelte/icons/scroll-text";
  import SquareTerminal from "@lucide/svelte/icons/square-terminal";
  import { can, live } from "../api/connection.svelte";
  import type { Params } from "../api/http";
  import type { TaskRow } from "../api/schema";
  import Prose from "../components/Prose.svelte";
  import Status from "../components/Status.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import UsageCells from "../components/UsageCells.svelte";
  import { count } from "../lib/format";
  import { pathOf, pathTo, route, setParams } from "../lib/router.svelte";

  let { scope }: { scope: Params } = $props();
  const expand = $derived(route.param("expand"));
  const source = live("slots", () => ({ ...tableParams(), ...scope, expand }));
  const columns = { Task: "name", State: "state", Node: "node", CPU: "-cpu", Memory: "-memory", Actions: "" };
</script>

{#snippet cells(task: TaskRow, earlier: number)}
  <td>
    <a href={pathTo("tasks", task.ID)}><strong>{task.Name}</strong></a>
    {#if task.IsPrimary}<span class="tag busy toned">primary</span>{/if}
    {#if earlier}
      <button class="tag" aria-expanded={expand === task.Name} onclick={() => setParams({ expand: expand === task.Name ? "" : task.Name })}>
        {earlier} earlier
      </button>
    {/if}
    {#if task.Restarts}<span class="tag">{count(task.Restarts, "restart")}</span>{/if}
    <small>{task.Image} · {task.ID.slice(0, 7)}</small>
  </td>
  <td class="state">
    <span class="row"><Status state={task.Phase} /><Time time={task.Since} /></span>
    {#if task.Reason}<small><Prose text={task.Reason} /></small>{/if}
    {#if task.RestartReason}<small>{task.RestartReason}</small>{/if}
  </td>
  <td class="nowrap">
    {#if task.Node}<a href={pathOf(task.Node)}>{task.Node.Name}</a>{/if}
  </td>
  <UsageCells usage={task.Usage} />
  <td class="actions">
    {#if can("exec") && ["running", "unhealthy"].includes(task.Phase)}
      <a class="icon" href={pathTo("tasks", task.ID, "terminal")} aria-label="Terminal in {task.Name}" title="Terminal">
        <SquareTerminal />
      </a>
    {/if}
    {#if can("logs") && task.HasContainer}
      <a class="icon" href={pathTo("tasks", task.ID, "logs")} aria-label="Log of {task.Name}" title="Log"><ScrollText /></a>
    {/if}
  </td>
{/snippet}

<Table {source} {columns} noun="tasks" hint="">
  {#snippet row(slot)}
    <tr>{@render cells(slot, slot.Earlier)}</tr>
    {#each slot.History as task}<tr class="earlier">{@render cells(task, 0)}</tr>{/each}
  {/snippet}
</Table>

<style>
  .earlier {
    background: var(--page);
  }
  .earlier strong {
    font-weight: 400;
  }
  .tag {
    margin-left: 6px;
  }
  .tag:not(.toned) {
    color: var(--muted);
  }
  @media (min-width: 721px) {
    .state {
      width: 36%;
    }
    .earlier td:first-child {
      padding-left: 38px;
    }
  }
</style>
