<!-- @component Finds any object by its name or its id. -->
<script lang="ts">
  import { can, live } from "../api/connection.svelte";
  import { navigate, pathOf, pathTo } from "../lib/router.svelte";
  import { SECTIONS } from "./sections";

  let { onclose }: { onclose: () => void } = $props();
  let element: HTMLDialogElement;
  let text = $state("");
  let selected = $state(0);
  let isConfirmed = $state(false);

  const search = $derived(text.trim());
  const matches = live("search", () => ({ search }));
  const screens = $derived(
    SECTIONS.filter(({ title, right }) => can(right ?? "read") && title.toLowerCase().includes(search.toLowerCase())),
  );
  const options = $derived([
    ...((search && matches.value) || []).map((object) => ({ name: object.Name, kind: object.Kind, path: pathOf(object) })),
    ...screens.map(({ title, path }) => ({ name: title, kind: "screen", path: pathTo(path) })),
  ]);

  // A fast typist presses Enter before the matches of the last letter arrive.
  $effect(() => {
    if (!isConfirmed || matches.isLoading) return;
    isConfirmed = false;
    if (!options[selected]) return;
    navigate(options[selected].path);
    element.close();
  });

  function onkeydown(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: options.length - 1, Enter: 0 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    selected = (selected + step) % options.length || 0;
    isConfirmed = event.key === "Enter";
  }
</script>

<dialog
  bind:this={element}
  {@attach (node) => node.showModal()}
  aria-label="Search"
  {onclose}
  onclick={(event) => event.target instanceof HTMLInputElement || element.close()}
>
  <input
    role="combobox"
    aria-label="Name or id"
    aria-controls="matches"
    aria-expanded={options.length > 0}
    aria-activedescendant={options[selected] && `match-${selected}`}
    placeholder="Search for a name or an id"
    maxlength="100"
    autocapitalize="off"
    spellcheck="false"
    bind:value={text}
    oninput={() => (selected = 0)}
    {onkeydown}
  />
  <div id="matches" role="listbox" aria-label="Matches" aria-busy={matches.isLoading} hidden={!options.length}>
    {#each options as { name, kind, path }, index}
      <a id="match-{index}" class="row" role="option" aria-selected={index === selected} tabindex="-1" href={path}>
        <span class="grow">{name}</span><small>{kind}</small>
      </a>
    {/each}
  </div>
  {#if !options.length}<p class="muted padded">{matches.error?.message ?? (matches.isLoading ? "Searching…" : "Nothing matches.")}</p>{/if}
</dialog>

<style>
  input {
    width: 100%;
    padding: 15px 18px;
    border: 0;
    border-bottom: 1px solid var(--line);
    border-radius: 0;
    outline: 0;
    font-size: 16px;
  }
  div {
    padding: 6px;
  }
  a {
    padding: 8px 12px;
    border-radius: 8px;
  }
  [aria-selected="true"] {
    background: var(--raised);
    color: var(--accent);
  }
</style>
