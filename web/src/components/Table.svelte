<!-- @component One page of a summary. The manager filters, sorts and counts by the parameters in the URL. -->
<script lang="ts" module>
  import { route, setParams } from "../lib/router.svelte";

  const LIMIT = 25;

  export const tableParams = () => ({
    search: route.param("search"),
    sort: route.param("sort"),
    offset: route.param("offset"),
    limit: LIMIT,
  });
</script>

<script lang="ts" generics="Row">
  import type { Snippet } from "svelte";
  import type { Live } from "../api/connection.svelte";
  import type { Page } from "../api/objects";
  import Empty from "./Empty.svelte";
  import Filter from "./Filter.svelte";
  import Loaded from "./Loaded.svelte";
  import Pager from "./Pager.svelte";

  interface Props {
    source: Live<Page<Row>>;
    /** The plural name of the rows. */
    noun: string;
    /** Maps each heading to the value of `sort` after its first click. A column with an empty value does not sort. */
    columns: Record<string, string>;
    /** Tells how the first row comes to exist. */
    hint: string;
    row: Snippet<[Row]>;
    tools?: Snippet;
  }

  let { source, noun, columns, hint, row, tools }: Props = $props();
  const sort = $derived(route.param("sort") || "name");
  const direction = $derived(sort.startsWith("-") ? "descending" : "ascending");
  const reversed = (key: string) => (key.startsWith("-") ? key.slice(1) : `-${key}`);
</script>

<section class="card" aria-label="List of {noun}" aria-busy={source.isLoading}>
  <header>
    <Filter label="Filter {noun}" />
    {@render tools?.()}
    {#if source.value}<Pager total={source.value.Total} limit={LIMIT} />{/if}
  </header>
  <Loaded {source}>
    {#snippet children(page)}
      {#if page.Total}
        <table>
          <thead>
            <tr>
              {#each Object.entries(columns) as [heading, key]}
                <th aria-sort={[key, reversed(key)].includes(sort) ? direction : undefined}>
                  {#if key}
                    <button onclick={() => setParams({ sort: sort === key ? reversed(key) : key, offset: "" })}>{heading}</button>
                  {:else}
                    <span class={{ "visually-hidden": heading === "Actions" }}>{heading}</span>
                  {/if}
                </th>
              {/each}
            </tr>
          </thead>
          <tbody>
            {#each page.Rows as item}{@render row(item)}{/each}
          </tbody>
        </table>
      {:else if route.param("search")}
        <Empty title="No {noun} match “{route.param('search')}”" />
      {:else}
        <Empty title="No {noun}" text={hint} />
      {/if}
    {/snippet}
  </Loaded>
</section>

<style>
  button {
    min-height: 24px;
  }
  th {
    padding-block: 7px;
  }
  [aria-sort],
  button:hover {
    color: var(--text);
  }
  [aria-sort="ascending"]::after {
    content: " ↑";
  }
  [aria-sort="descending"]::after {
    content: " ↓";
  }
</style>
