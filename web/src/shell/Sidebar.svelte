<script lang="ts">
  import LogOut from "@lucide/svelte/icons/log-out";
  import Menu from "@lucide/svelte/icons/menu";
  import SearchIcon from "@lucide/svelte/icons/search";
  import SunMoon from "@lucide/svelte/icons/sun-moon";
  import { can, live, logOut } from "../api/connection.svelte";
  import type { Session } from "../api/schema";
  import { pathTo, route } from "../lib/router.svelte";
  import { toggleTheme } from "../lib/theme.svelte";
  import { notifyError } from "../lib/toast.svelte";
  import logo from "./logo.svg";
  import Search from "./Search.svelte";
  import { SECTIONS } from "./sections";

  let { session }: { session: Session } = $props();
  let isMenuOpen = $state(false);
  let isSearching = $state(false);
  const problems = live("problems", () => ({ limit: 1 }));
  const current = $derived(route.section === "tasks" ? "services" : route.section === "editor" ? "stacks" : route.section);

  function onkeydown(event: KeyboardEvent) {
    const target = event.target as Element;
    const isShortcut =
      event.key === "/" ? !target.matches("input, textarea, [contenteditable]") : event.key === "k" && (event.ctrlKey || event.metaKey);
    if (!isShortcut || target.closest("dialog, .xterm")) return;
    event.preventDefault();
    isSearching = true;
  }
</script>

<svelte:window {onkeydown} />

<header class={{ open: isMenuOpen }}>
  <div class="top">
    <a class="brand row" href={pathTo()}><img src={logo} alt="" width="24" height="24" />Swarm</a>
    <button class="search button" onclick={() => (isSearching = true)}><SearchIcon />Search<kbd aria-hidden="true">/</kbd></button>
    <button class="menu icon" aria-label="Menu" aria-expanded={isMenuOpen} onclick={() => (isMenuOpen = !isMenuOpen)}><Menu /></button>
  </div>
  <nav aria-label="Main">
    {#each SECTIONS.filter(({ right }) => can(right ?? "read")) as { path, title, icon: Icon, group }}
      {#if group}<small>{group}</small>{/if}
      <a class="row" href={pathTo(path)} aria-current={current === path ? "page" : undefined} onclick={() => (isMenuOpen = false)}>
        <Icon />{title}
        {#if !path && problems.value?.Total}
          <span class="count {problems.value.Rows[0].Severity === 'error' ? 'bad' : 'warn'}" title="Problems">{problems.value.Total}</span>
        {/if}
      </a>
    {/each}
  </nav>
  <div class="user row">
    <div class="grow">
      <strong>{session.User}</strong>
      <small>
        {session.Rights.Cluster ? `cluster ${session.Rights.Role}` : `${session.Rights.Role} of ${session.Rights.Stacks.join(", ")}`}
      </small>
    </div>
    <button class="icon" aria-label="Switch theme" title="Switch theme" onclick={toggleTheme}><SunMoon /></button>
    <button class="icon" aria-label="Log out" title="Log out" onclick={() => logOut().catch(notifyError)}><LogOut /></button>
  </div>
</header>
{#if isSearching}<Search onclose={() => (isSearching = false)} />{/if}

<style>
  header {
    position: fixed;
    inset: 0 auto 0 0;
    z-index: 2;
    display: flex;
    flex-direction: column;
    gap: 14px;
    width: 228px;
    padding: 22px 12px 12px;
    overflow-y: auto;
    border-right: 1px solid var(--line);
    background: var(--surface);
  }
  .top {
    display: grid;
    gap: 18px;
  }
  .brand {
    padding: 0 8px;
    font-size: 18px;
    font-weight: 650;
    letter-spacing: -0.02em;
  }
  .search {
    gap: 9px;
    border-color: var(--line);
    color: var(--muted);
    font-weight: 400;
  }
  kbd {
    margin-left: auto;
    padding: 0 6px;
    border-radius: 4px;
    background: var(--raised);
    font: 12px/20px var(--mono);
  }
  .menu {
    display: none;
  }
  nav {
    flex: 1;
    min-height: 96px;
    /* The padding leaves space for the outline of the focus. */
    margin: -3px -12px;
    padding: 3px 12px;
    overflow-y: auto;
  }
  nav small {
    padding: 18px 11px 4px;
    font-size: 12px;
  }
  nav a {
    gap: 10px;
    margin-top: 1px;
    padding: 4px 11px;
    border-radius: 8px;
    font-weight: 470;
  }
  nav a :global(svg) {
    opacity: 0.7;
  }
  nav a[aria-current] {
    background: color-mix(in srgb, var(--accent) 11%, var(--surface));
    color: var(--accent);
  }
  .count {
    margin-left: auto;
    padding: 0 7px;
    border-radius: 9px;
    background: var(--tone);
    color: var(--on-accent);
    font-size: 12px;
    font-weight: 600;
  }
  .user {
    gap: 0;
    padding: 12px 0 0 10px;
    border-top: 1px solid var(--line);
  }
  @media (max-width: 1000px) {
    header {
      position: sticky;
      width: auto;
      max-height: 100dvh;
      padding: 9px 12px;
      border: 0;
      box-shadow: 0 1px var(--line);
    }
    .top {
      grid-template-columns: 1fr auto auto;
      align-items: center;
      gap: 8px;
    }
    .menu {
      display: grid;
    }
    kbd,
    header:not(.open) :is(nav, .user) {
      display: none;
    }
    nav a {
      padding-block: 9px;
    }
  }
</style>
