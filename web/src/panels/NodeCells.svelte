<!-- @component All nodes at a glance. Each block of cells is one page of the map. -->
<script lang="ts">
  import type { ClusterMap } from "../api/schema";
  import { count, integer } from "../lib/format";
  import { route, setParams } from "../lib/router.svelte";

  const STATES = { o: "settled", c: "changing", f: "with a failed task", d: "drained or paused", x: "down" };

  let { map, limit }: { map: ClusterMap; limit: number } = $props();
  const pages = $derived(map.Letters.match(new RegExp(`.{1,${limit}}`, "g")) ?? []);
  const current = $derived(Math.floor(Number(route.param("offset")) / limit));
  const counts = $derived(
    Object.entries(STATES).map(([letter, words]) => ({ letter, words, nodes: map.Letters.split(letter).length - 1 })),
  );
</script>

<section class="card">
  <header>
    <h2 class="grow nowrap">{count(map.Total, "node")}</h2>
    {#each counts as { letter, words, nodes }}
      {#if nodes}<small class="row"><i class={letter}></i>{integer(nodes)} {words}</small>{/if}
    {/each}
  </header>
  <div class="padded">
    {#each pages as letters, page}
      <button
        title="{map.Names[page * limit]} to {map.Names[page * limit + letters.length - 1]}"
        aria-pressed={page === current}
        tabindex="-1"
        onclick={() => setParams({ offset: page * limit })}
      >
        {#each letters as letter}<i class={letter}></i>{/each}
      </button>
    {/each}
  </div>
</section>

<style>
  section > header {
    gap: 4px 16px;
  }
  h2 {
    min-width: max-content;
  }
  div {
    display: flex;
    flex-wrap: wrap;
    gap: 2px;
  }
  button {
    display: grid;
    grid-template: repeat(3, 9px) / repeat(4, 9px);
    gap: 2px;
    padding: 3px;
    border-radius: 5px;
  }
  button:hover,
  [aria-pressed="true"] {
    box-shadow: 0 0 0 1.5px var(--text);
  }
  i {
    width: 9px;
    height: 9px;
    border-radius: 2px;
  }
  .o {
    background: color-mix(in srgb, var(--good) 35%, var(--surface));
  }
  .c {
    border-radius: 50%;
    background: var(--accent);
  }
  .f {
    border: 2px solid var(--bad);
  }
  .d {
    border: 1px solid var(--muted);
  }
  .x {
    background: var(--bad);
  }
</style>
