<!-- @component The tasks of one node on the map. The colour is the service, and the outline is the state. -->
<script lang="ts">
  import type { MapTasks } from "../api/schema";
  import { pathTo, route } from "../lib/router.svelte";

  let { tasks, isDense, hueOf }: { tasks: MapTasks; isDense: boolean; hueOf: (service: string) => number } = $props();
  const { compare } = new Intl.Collator("en", { numeric: true });
  const sorted = $derived(
    Object.entries(tasks.Tasks)
      .map(([id, [name, service, phase, isOutdated]]) => ({
        id,
        name,
        service,
        state: isOutdated && phase === "running" ? "outdated" : phase,
      }))
      .sort((one, other) => compare(one.name, other.name)),
  );
  const chosen = $derived(route.param("service"));
</script>

<div class={{ dense: isDense }}>
  {#each sorted as { id, name, service, state } (id)}
    <a
      class={["tile", state, { other: chosen && chosen !== service }]}
      style:--hue={hueOf(service)}
      href={pathTo("tasks", id)}
      title="{name}: {state}"
    >
      {#if !isDense}<strong>{name}</strong><span>{state}</span>{/if}
    </a>
  {:else}
    <small class="nowrap">No tasks</small>
  {/each}
  {#if tasks.More}<small class="nowrap">+{tasks.More}</small>{/if}
</div>

<style>
  div {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(132px, 1fr));
    gap: 7px;
    align-items: center;
  }
  .dense {
    display: flex;
    flex-wrap: wrap;
    gap: 3px;
  }
  a {
    display: grid;
    min-width: 24px;
    min-height: 24px;
    padding: 6px 10px;
    font-size: 12px;
    line-height: 1.35;
  }
  a:hover {
    color: inherit;
    box-shadow: 0 0 0 1px var(--colour);
  }
  .dense a {
    --fill: 75%;
    padding: 0;
  }
  strong {
    overflow: hidden;
    font-size: 13px;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .other {
    --colour: var(--line-strong);
  }
</style>
