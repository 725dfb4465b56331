<script lang="ts">
  import { can, live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Status from "../components/Status.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import UsageCells from "../components/UsageCells.svelte";
  import { pathTo } from "../lib/router.svelte";

  const source = live("stacks", tableParams);
  const columns = { Stack: "name", State: "health", Services: "-services", Tasks: "-tasks", CPU: "-cpu", Memory: "-memory" };
</script>

<Heading title="Stacks">
  {#if can("deploy")}<a class="button primary" href={pathTo("editor")}>New stack</a>{/if}
</Heading>
<Table {source} {columns} noun="stacks" hint="`swarm stack deploy -c compose.yml NAME` deploys a Compose file as a stack.">
  {#snippet row(stack)}
    <tr>
      <td><a href={pathTo("stacks", stack.Name)}><strong>{stack.Name}</strong></a></td>
      <td><Status state={stack.Health} /></td>
      <td data-label="Services">{stack.Services}</td>
      <td data-label="Tasks">{stack.Running}/{stack.Desired}</td>
      <UsageCells usage={stack.Usage} />
    </tr>
  {/snippet}
</Table>
