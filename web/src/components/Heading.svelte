<!-- @component The title of a page, with its place, its state, its actions and its tabs. -->
<script lang="ts">
  import type { Snippet } from "svelte";
  import { capitalize } from "../lib/format";
  import { pathTo, route } from "../lib/router.svelte";

  interface Props {
    title: string;
    text?: string;
    parent?: { name: string; path: string };
    /** The first tab is the page itself. */
    tabs?: (string | false)[];
    status?: Snippet;
    children?: Snippet;
  }

  let { title, text, parent, tabs = [], status, children }: Props = $props();
  const offered = $derived(tabs.filter((tab) => tab !== false).map((name, index) => ({ name, tab: index ? name : "" })));
</script>

<svelte:head><title>{title} · Swarm</title></svelte:head>

<header class="row wrap">
  <div class="title">
    {#if parent}<a class="muted" href={parent.path}>{parent.name} /</a>{/if}
    <div class="row wrap">
      <h1>{title}</h1>
      {@render status?.()}
    </div>
    {#if text}<p class="muted">{text}</p>{/if}
  </div>
  <div class="row wrap">{@render children?.()}</div>
</header>
{#if offered.length > 1}
  <nav aria-label="Tabs">
    {#each offered as { name, tab }}
      <a href={pathTo(route.section, route.id, tab)} aria-current={route.tab === tab ? "page" : undefined}>{capitalize(name)}</a>
    {/each}
  </nav>
{/if}

<style>
  .title {
    display: grid;
    flex: auto;
    gap: 3px;
    justify-items: start;
  }
  nav {
    display: flex;
    gap: 22px;
    margin-top: -4px;
    border-bottom: 1px solid var(--line);
  }
  nav a {
    padding: 8px 1px;
    color: var(--muted);
    font-weight: 500;
  }
  nav a[aria-current] {
    box-shadow: 0 2px var(--accent);
    color: var(--text);
  }
</style>
