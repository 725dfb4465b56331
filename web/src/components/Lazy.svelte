<!-- @component Shows a component whose code loads on demand. -->
<script lang="ts" generics="T">
  import type { Snippet } from "svelte";
  import { connection } from "../api/connection.svelte";
  import Empty from "./Empty.svelte";
  import Skeleton from "./Skeleton.svelte";

  let { module, children }: { module: Promise<{ default: T }>; children: Snippet<[T]> } = $props();

  let wasOffline = false;

  /** A browser never repeats a failed import. */
  function reloadAfterOutage() {
    if (connection.state === "offline") wasOffline = true;
    else if (wasOffline) location.reload();
  }
</script>

{#await module}
  <Skeleton />
{:then loaded}
  {@render children(loaded.default)}
{:catch}
  <Empty isError title="This part of the page could not be loaded" text="The manager was unreachable, or it has been upgraded.">
    <button class="button" {@attach reloadAfterOutage} onclick={() => location.reload()}>Reload</button>
  </Empty>
{/await}
