<script lang="ts">
  import Pencil from "@lucide/svelte/icons/pencil";
  import Trash from "@lucide/svelte/icons/trash-2";
  import { openAction } from "../actions/action.svelte";
  import { createPayload, removeObject, updatePayload } from "../actions/objects";
  import { can, live } from "../api/connection.svelte";
  import type { ObjectRow } from "../api/schema";
  import Heading from "../components/Heading.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import UsedBy from "../components/UsedBy.svelte";
  import { capitalize } from "../lib/format";
  import { pathTo, route } from "../lib/router.svelte";

  const kind = route.section === "secrets" ? "secret" : "config";
  const source = live(`${kind}s`, tableParams);
  const columns = { [capitalize(kind)]: "name", Version: "", "Used by": "", Created: "-created", Actions: "" };

  function describeOtherVersions({ Versions }: ObjectRow, service: string): string {
    const versions = new Map(Object.entries(Versions!.Services)).get(service);
    return versions?.some((version) => version !== Versions!.Current) ? ` · version ${versions.join(" and ")}` : "";
  }
</script>

<Heading title="{capitalize(kind)}s">
  {#if can("deploy")}<button class="button primary" onclick={() => openAction(createPayload(kind))}>New {kind}</button>{/if}
</Heading>
<Table {source} {columns} noun="{kind}s" hint="A {kind} is a file that the managers store and that services mount.">
  {#snippet row(payload)}
    <tr>
      <td>
        {#if kind === "config" && can("configs")}
          <a class="link" href={pathTo("configs", payload.Name)}><strong>{payload.Name}</strong></a>
        {:else}
          <strong>{payload.Name}</strong>
        {/if}
      </td>
      <td data-label="Version">{payload.Versions!.Current}</td>
      <td><UsedBy services={payload.UsedBy} note={(service) => describeOtherVersions(payload, service)} /></td>
      <td><Time time={payload.CreatedAt} /></td>
      <td class="actions">
        {#if can("deploy", payload.Stack)}
          <button class="icon" title="Update {payload.Name}" onclick={() => openAction(updatePayload(kind, payload))}><Pencil /></button>
        {/if}
        {#if can("deploy", payload.Stack) && !payload.UsedBy.Total}
          <button class="icon" title="Remove {payload.Name}" onclick={() => openAction(removeObject(kind, payload))}><Trash /></button>
        {/if}
      </td>
    </tr>
  {/snippet}
</Table>
