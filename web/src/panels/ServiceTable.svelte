<script lang="ts">
  import { can, live } from "../api/connection.svelte";
  import Status from "../components/Status.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import UsageCells from "../components/UsageCells.svelte";
  import { pathTo } from "../lib/router.svelte";

  let { stack }: { stack?: string } = $props();
  const source = live("services", () => ({ ...tableParams(), stack }));
  const columns = { Service: "name", State: "health", Tasks: "-tasks", CPU: "-cpu", Memory: "-memory", Updated: "-updated" };
</script>

<Table {source} {columns} noun="services" hint={can("deploy") ? "Start one with “New service”, or with `swarm service create`." : ""}>
  {#snippet row(service)}
    <tr>
      <td><a href={pathTo("services", service.Name)}><strong>{service.Name}</strong></a><small>{service.Image}</small></td>
      <td><Status state={service.Health} /></td>
      <td class="nowrap" data-label="Tasks">
        {service.Running}/{service.Desired}
        {#if service.Controller || service.Mode !== "replicated"}<span class="tag">{service.Controller ?? service.Mode}</span>{/if}
      </td>
      <UsageCells usage={service.Usage} />
      <td><Time time={service.UpdatedAt} /></td>
    </tr>
  {/snippet}
</Table>
