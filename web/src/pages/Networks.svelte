<script lang="ts">
  import Trash from "@lucide/svelte/icons/trash-2";
  import { openAction } from "../actions/action.svelte";
  import { createNetwork, removeObject } from "../actions/objects";
  import { can, live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import UsedBy from "../components/UsedBy.svelte";

  const source = live("networks", tableParams);
  const columns = { Network: "name", Subnets: "", "Used by": "", Created: "-created", Actions: "" };
</script>

<Heading title="Networks">
  {#if can("deploy")}<button class="button primary" onclick={() => openAction(createNetwork())}>New network</button>{/if}
</Heading>
<Table {source} {columns} noun="networks" hint="A network connects services across hosts.">
  {#snippet row(network)}
    <tr>
      <td><strong>{network.Name}</strong><small>{[network.Driver, ...network.Flags!].join(" · ")}</small></td>
      <td><code>{network.Subnets!.join(", ")}</code></td>
      <td><UsedBy services={network.UsedBy} /></td>
      <td><Time time={network.CreatedAt} /></td>
      <td class="actions">
        {#if can("deploy", network.Stack) && !network.UsedBy.Total && !network.Flags!.includes("ingress")}
          <button class="icon" title="Remove {network.Name}" onclick={() => openAction(removeObject("network", network))}><Trash /></button>
        {/if}
      </td>
    </tr>
  {/snippet}
</Table>
