<!-- @component The revisions of a stack or a service, and the difference between two of them. -->
<script lang="ts">
  import { openAction } from "../../actions/action.svelte";
  import { restoreService, restoreStack } from "../../actions/deployments";
  import { can, live } from "../../api/connection.svelte";
  import { call } from "../../api/http";
  import { messageOf } from "../../api/http";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import ObjectChanges from "../../components/ObjectChanges.svelte";
  import Skeleton from "../../components/Skeleton.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { capitalize } from "../../lib/format";
  import { route, setParams } from "../../lib/router.svelte";

  let { kind }: { kind: "stack" | "service" } = $props();
  const name = route.id;
  const source = live("history", () => ({ [kind]: name }));
  const numbers = $derived(source.value?.Rows.map((revision) => revision.Number) ?? []);
  const to = $derived(Number(route.param("to")) || numbers[0]);
  const from = $derived(Number(route.param("from")) || (numbers.find((number) => number < to) ?? to));
  const restore = (number: number) => openAction((kind === "stack" ? restoreStack : restoreService)(name, number));
  const compare = (showsValues: boolean) =>
    call("get", `/swarm/${kind}s/{id}/diff`, { id: name, query: { from, to, "show-values": showsValues } });

  let comparison = $state<HTMLElement>();

  function showChanges(to: number) {
    setParams({ from: "", to });
    comparison?.scrollIntoView({ block: "nearest" });
  }
</script>

{#snippet choice(param: string, value: number)}
  <label class="row">
    {param}
    <select {value} onchange={(event) => setParams({ from, to, [param]: event.currentTarget.value })}>
      {#each numbers as number}<option value={number}>Revision {number}</option>{/each}
    </select>
  </label>
{/snippet}

<section class="card" aria-label="Revisions">
  <Loaded {source}>
    {#snippet children({ Rows })}
      {#if Rows.length}
        <table>
          <thead>
            <tr><th>Revision</th><th>Outcome</th><th>By</th><th>When</th><th><span class="visually-hidden">Actions</span></th></tr>
          </thead>
          <tbody>
            {#each Rows as revision, index (revision.Number)}
              <tr>
                <td><strong>Revision {revision.Number}</strong><small>{capitalize(revision.Description)}</small></td>
                <td><Status state={revision.Outcome} /></td>
                <td data-label="By">{revision.CreatedBy || "(automatic)"}</td>
                <td><Time time={revision.CreatedAt} /></td>
                <td class="actions">
                  {#if index < Rows.length - 1}
                    <button class="button" aria-pressed={to === revision.Number} onclick={() => showChanges(revision.Number)}>
                      Changes
                    </button>
                  {/if}
                  {#if index && can("deploy")}
                    <button class="button" onclick={() => restore(revision.Number)}>Roll back to {revision.Number}</button>
                  {/if}
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      {:else}
        <Empty title="No revisions" text="The editor and `swarm stack deploy` record revisions. Each service also has its own history." />
      {/if}
    {/snippet}
  </Loaded>
</section>

{#if numbers.length > 1}
  <section class="card" aria-label="Changes" bind:this={comparison}>
    <header>
      <h2 class="grow nowrap">Changes</h2>
      <div class="row nowrap">{@render choice("from", from)}{@render choice("to", to)}</div>
    </header>
    {#await compare(false)}
      <Skeleton />
    {:then objects}
      {#if objects.length}
        <div class="padded"><ObjectChanges {objects} fetchValues={can("env") ? () => compare(true) : undefined} /></div>
      {:else}
        <Empty title="No visible difference" />
      {/if}
    {:catch error}
      <Empty isError title="This could not be loaded" text={messageOf(error)} />
    {/await}
  </section>
{/if}

<style>
  h2 {
    flex-basis: 80px;
  }
</style>
