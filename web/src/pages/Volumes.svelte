<script lang="ts">
  import { live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import UsedBy from "../components/UsedBy.svelte";
  import { count } from "../lib/format";
  import { pathOf } from "../lib/router.svelte";

  const source = live("volumes", tableParams);
  const columns = { Volume: "name", Node: "node", Driver: "", "Used by": "" };
</script>

<Heading title="Volumes" text="A local volume stays on its node. The same name on two nodes is two volumes." />
{#if source.value?.SilentNodes}<p class="notice warn">
    The list may be incomplete, because {count(source.value.SilentNodes, "node")} did not report.
  </p>{/if}
<Table {source} {columns} noun="volumes" hint="A node creates a volume when a task first mounts it.">
  {#snippet row(volume)}
    <tr>
      <td><strong>{volume.Name}</strong></td>
      <td data-label="Node"><a href={pathOf(volume.Node)}>{volume.Node.Name}</a></td>
      <td>{volume.Driver}</td>
      <td><UsedBy services={volume.UsedBy} /></td>
    </tr>
  {/snippet}
</Table>
