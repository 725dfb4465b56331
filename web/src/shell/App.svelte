<script lang="ts">
  import X from "@lucide/svelte/icons/x";
  import { dialog } from "../actions/action.svelte";
  import ActionDialog from "../actions/ActionDialog.svelte";
  import { connection, start } from "../api/connection.svelte";
  import { messageOf } from "../api/http";
  import { finishLogin } from "../api/sso";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Lazy from "../components/Lazy.svelte";
  import Prose from "../components/Prose.svelte";
  import { navigate, pathTo, route } from "../lib/router.svelte";
  import { theme } from "../lib/theme.svelte";
  import { toast } from "../lib/toast.svelte";
  import Login from "./Login.svelte";
  import Outage from "./Outage.svelte";
  import { findPage } from "./sections";
  import Sidebar from "./Sidebar.svelte";

  // Neither kind of code may stay in the history.
  if (route.section === "login") {
    start(location.hash.slice(1));
    navigate(pathTo(), { replace: true });
  } else if (route.section === "sso" && route.id) {
    const { code, path } = finishLogin(route.id, route.url.searchParams);
    start(code);
    navigate(path, { replace: true });
  } else {
    start("");
  }

  const loadPage = $derived(findPage(route.section, route.id));

  $effect.pre(() => {
    document.documentElement.dataset.theme = theme();
  });
</script>

{#if connection.session}
  <Sidebar session={connection.session} />
  <main class="column">
    <Outage session={connection.session} />
    {#key `${route.section}/${route.id}`}
      <div class={["column", { stale: connection.state !== "live" }]}>
        <svelte:boundary onerror={(error) => reportError(error)}>
          {#if loadPage}
            <Lazy module={loadPage()}>{#snippet children(Page)}<Page />{/snippet}</Lazy>
          {:else}
            <Heading title="Not found" />
            <div class="card"><Empty title="This page does not exist"><a class="button" href={pathTo()}>Go to the overview</a></Empty></div>
          {/if}
          {#snippet failed(error)}
            <Empty isError title="This page has failed" text={messageOf(error)}>
              <button class="button" onclick={() => location.reload()}>Reload</button>
            </Empty>
          {/snippet}
        </svelte:boundary>
      </div>
    {/key}
    <div class="toast" role="status">
      {#if toast.text}
        <p class="notice row {toast.isError ? 'bad' : 'good'}">
          <span><Prose text={toast.text} /></span>
          <button class="icon" aria-label="Dismiss" onclick={() => (toast.text = "")}><X /></button>
        </p>
      {/if}
    </div>
  </main>
  {#if dialog.action}<ActionDialog action={dialog.action} />{/if}
{:else}
  <Login />
{/if}

<style>
  main {
    max-width: 1680px;
    margin-left: 228px;
    padding: 26px 32px;
  }
  .stale {
    filter: grayscale(1);
  }
  .toast {
    position: fixed;
    z-index: 3;
    right: 16px;
    bottom: 16px;
    max-width: min(520px, 100vw - 32px);
  }
  @media (max-width: 1000px) {
    main {
      margin: 0;
      padding: 18px 12px;
    }
  }
</style>
