<script lang="ts">
  import { openAction } from "../actions/action.svelte";
  import { acceptLoss, restoreVolume, runBackup, verifyBackups } from "../actions/backups";
  import { can, live } from "../api/connection.svelte";
  import type { BackupSourceStatus } from "../api/schema";
  import Heading from "../components/Heading.svelte";
  import Prose from "../components/Prose.svelte";
  import Status from "../components/Status.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import { bytes, capitalize, count } from "../lib/format";
  import BackupRuns from "../panels/workloads/BackupRuns.svelte";
  import VolumeMoves from "../panels/workloads/VolumeMoves.svelte";

  const KINDS: Record<string, string> = { state: "Services, secrets and certificates", images: "Images that no registry has" };

  const source = live("backups", tableParams);
  const settings = $derived(source.value?.Settings);
  const deletedData = $derived(settings?.DeletedData);
  const columns = { Data: "name", State: "state", "Last backup": "", Size: "", Verified: "", ...(can("deploy") && { Actions: "" }) };

  function describeKind({ ID, Kind, Node, Stack }: BackupSourceStatus) {
    if (Kind === "images" && !ID) return Stack ? `Image of ${Stack}` : "Image";
    return KINDS[Kind] ?? `${capitalize(Kind)} on ${Node}`;
  }
</script>

<Heading title="Backups" text="Encrypted and incremental. A restore deletes nothing.">
  {#if settings && can("scale")}
    <button class="button" onclick={() => openAction(verifyBackups())}>Verify</button>
    {#if settings.NextRunAt}<button class="button primary" onclick={() => openAction(runBackup())}>Back up now</button>{/if}
  {/if}
</Heading>
{#if settings?.NextRunAt}
  <p class="muted">
    Next backup <Time time={settings.NextRunAt} />{#if settings.URL}, to <code>{settings.URL}</code>{/if}. Schedule
    <code class="nowrap">{settings.Schedule}</code> in {settings.Timezone}, retention <code>{settings.Keep}</code>.
  </p>
{:else if settings?.Owner === "other swarm"}
  <p class="notice warn">
    <Prose
      text="The backups have stopped, because another swarm owns their target. If this swarm is the one to keep, its admin runs `swarm backup enable URL --key-file FILE --take-over`."
    />
  </p>
{:else if source.value}
  <p class="notice warn">
    <Prose text="The cluster takes no backups. Its admin starts them with `swarm backup enable URL --key-file FILE`." />
  </p>
{/if}
{#if deletedData}
  <p class={deletedData.Severity === "ok" ? "muted" : "notice warn"}>
    <Prose text={`${capitalize(deletedData.Message)}. ${deletedData.Advice}.`} />
  </p>
{/if}
{#if settings}
  <BackupRuns />
  <VolumeMoves onlyRestores />
{/if}
<Table {source} {columns} noun="backups" hint="A volume appears here once a task has mounted it.">
  {#snippet row(data, newest = data.Snapshots.at(0))}
    <tr>
      <td><strong>{data.Name}</strong><small>{describeKind(data)}</small></td>
      <td><Status state={data.IsMissing ? "missing" : data.Condition} /><small><Prose text={data.Reason} /></small></td>
      <td class="nowrap" data-label="Last backup">
        {#if newest}<Time time={newest.Time} /><small>{count(data.SnapshotCount, "snapshot")}</small>{:else}<span class="muted">
            Never
          </span>{/if}
      </td>
      <td class="nowrap" data-label={newest && "Size"}>
        {#if newest}{bytes(newest.Bytes)}<small>{bytes(newest.AddedBytes)} new</small>{/if}
      </td>
      <td data-label={data.VerifiedAt && "Verified"}>
        {#if data.VerifiedAt}<Time time={data.VerifiedAt} />{/if}
      </td>
      {#if can("deploy")}
        <td class="actions">
          {#if data.Condition === "shrunk"}<button class="button" onclick={() => openAction(acceptLoss(data))}>Accept</button>{/if}
          {#if newest && (data.Kind === "volume" || (data.Kind === "bind" && can("cluster")))}
            <button class="button" onclick={() => openAction(restoreVolume(data))}>Restore</button>
          {/if}
        </td>
      {/if}
    </tr>
  {/snippet}
</Table>
