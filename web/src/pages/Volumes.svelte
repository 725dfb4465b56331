<script lang="ts">
  import { openAction } from "../actions/action.svelte";
  import { restoreNode } from "../actions/backups";
  import { adoptCopy, forgetVolume, moveVolume, removeKeptCopy } from "../actions/volumes";
  import { can, live } from "../api/connection.svelte";
  import { call } from "../api/http";
  import Heading from "../components/Heading.svelte";
  import Status from "../components/Status.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import UsedBy from "../components/UsedBy.svelte";
  import { bytes, count } from "../lib/format";
  import { pathOf } from "../lib/router.svelte";
  import { notifyError } from "../lib/toast.svelte";
  import VolumeMoves from "../panels/workloads/VolumeMoves.svelte";

  const source = live("volumes", tableParams);
  const isAdmin = can("cluster");
  /** By node and name. The nodes read every folder for this, so it runs only on request. */
  let sizes = $state.raw<Map<string, string>>();
  let isMeasuring = $state(false);
  const columns = $derived({
    Volume: "name",
    Node: "node",
    Driver: "",
    ...(sizes && { Size: "" }),
    "Used by": "",
    ...(isAdmin && { Actions: "" }),
  });

  async function measure() {
    isMeasuring = true;
    const list = await call("get", "/swarm/volumes", { query: { size: true } }).catch(notifyError);
    if (list) sizes = new Map(list.Volumes.map(({ NodeID, Name, Size }) => [NodeID + Name, Size === null ? "" : bytes(Size)]));
    isMeasuring = false;
  }
  const isPath = (name: string) => name.startsWith("/");
  const isSetAside = (name: string) => name.includes(".replaced.");
</script>

<Heading title="Volumes" text="A local volume stays on its node until you move it. The same name on two nodes is two volumes.">
  {#if isAdmin}<button class="button" disabled={isMeasuring} onclick={measure}>{isMeasuring ? "Measuring…" : "Measure sizes"}</button>{/if}
</Heading>
{#if isAdmin}<VolumeMoves />{/if}
{#if source.value?.SilentNodes}<p class="notice warn">
    The list may be incomplete, because {count(source.value.SilentNodes, "node")} did not report.
  </p>{/if}
<Table {source} {columns} noun="volumes" hint="A node creates a volume when a task first mounts it.">
  {#snippet row(volume)}
    <tr>
      <td>
        <strong>{volume.Name}</strong>
        {#if volume.State && volume.State !== "current"}<Status state={volume.State} />{/if}
      </td>
      <td data-label="Node"><a href={pathOf(volume.Node)}>{volume.Node.Name}</a></td>
      <td>{volume.Driver}</td>
      {#if sizes}<td class="nowrap" data-label="Size">{sizes.get(volume.Node.ID + volume.Name) || "Unknown"}</td>{/if}
      <td>
        {#if !isPath(volume.Name)}<UsedBy services={volume.UsedBy} />{/if}
      </td>
      {#if isAdmin}
        <td class="actions">
          {#if !isPath(volume.Name) && (volume.State === "current" || volume.State === "left behind")}
            <button class="button" onclick={() => openAction(moveVolume(volume))}>Move</button>
          {:else if !isPath(volume.Name) && volume.State === "kept copy"}
            <button class="button bad" onclick={() => openAction(removeKeptCopy(volume))}>Remove</button>
          {:else if volume.State === "unreachable"}
            <button class="button" onclick={() => openAction(restoreNode(volume))}>Restore node</button>
          {:else if volume.State === "newer copy" && !isSetAside(volume.Name)}
            <button class="button" onclick={() => openAction(adoptCopy(volume))}>Adopt</button>
          {/if}
          {#if isPath(volume.Name) || ["unreachable", "lost", "left behind", "newer copy"].includes(volume.State ?? "")}
            <button class="button bad" onclick={() => openAction(forgetVolume(volume))}>Forget</button>
          {/if}
        </td>
      {/if}
    </tr>
  {/snippet}
</Table>
