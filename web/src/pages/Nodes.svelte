<script lang="ts">
  import { openAction } from "../actions/action.svelte";
  import { addNode, rebalance } from "../actions/nodes";
  import { can, live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Meter from "../components/Meter.svelte";
  import NodeStatus from "../components/NodeStatus.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import { bytes, capitalize, cores } from "../lib/format";
  import { pathTo } from "../lib/router.svelte";
  import Rebalance from "../panels/workloads/Rebalance.svelte";

  const source = live("nodes", tableParams);
  const hasUsage = can("read", "");
  const columns = { Node: "name", State: "state", Role: "role", Tasks: "-tasks", ...(hasUsage && { CPU: "-cpu", Memory: "-memory" }) };
</script>

<Heading title="Nodes">
  {#if can("cluster")}
    <button class="button" onclick={() => openAction(rebalance())}>Rebalance</button>
    <button class="button primary" onclick={() => openAction(addNode())}>Add a node</button>
  {/if}
</Heading>
{#if can("cluster")}<Rebalance />{/if}
<Table {source} {columns} noun="nodes" hint="">
  {#snippet row(node)}
    <tr>
      <td><a href={pathTo("nodes", node.ID)}><strong>{node.Name}</strong></a><small>{node.Address}</small></td>
      <td><NodeStatus {node} /></td>
      <td>{capitalize(node.Role)}</td>
      <td data-label="Tasks">{node.Running}</td>
      {#if node.CPU && node.Memory}
        <td class="usage"><Meter label={cores(node.CPU.Total)} capacity={node.CPU} /></td>
        <td class="usage"><Meter label={bytes(node.Memory.Total)} capacity={node.Memory} /></td>
      {/if}
    </tr>
  {/snippet}
</Table>

<style>
  .usage {
    flex: 1 1 45%;
    width: 20%;
  }
</style>
