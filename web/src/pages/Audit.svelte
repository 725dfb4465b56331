<script lang="ts">
  import { live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Status from "../components/Status.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import Toggle from "../components/Toggle.svelte";
  import { route } from "../lib/router.svelte";

  const source = live("audit", () => ({ ...tableParams(), denied: route.param("denied") }));
  const columns = { Action: "", User: "", Verdict: "", Time: "" };
</script>

<Heading title="Audit log" />
<Table {source} {columns} noun="records" hint="The managers record writes, logins, terminals and refusals.">
  {#snippet tools()}<Toggle param="denied" label="Only refusals" />{/snippet}
  {#snippet row(record)}
    <tr>
      <td><code class="tag">{record.Action}</code> <strong>{record.Object}</strong><small>{record.Detail}</small></td>
      <td class="user">{record.User}<small>{record.Address}</small></td>
      <td><Status state={record.Verdict} /></td>
      <td><Time time={record.Time} /></td>
    </tr>
  {/snippet}
</Table>

<style>
  .user {
    min-width: 140px;
  }
</style>
