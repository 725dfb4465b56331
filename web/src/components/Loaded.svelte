<!-- @component Shows a summary, or its loading or error state. -->
<script lang="ts" generics="T">
  import type { Snippet } from "svelte";
  import { connection, type Live } from "../api/connection.svelte";
  import Empty from "./Empty.svelte";
  import Skeleton from "./Skeleton.svelte";

  const TITLES: Record<number, string> = { 403: "Not allowed", 404: "Not found" };

  let { source, children }: { source: Live<T>; children: Snippet<[NonNullable<T>]> } = $props();
</script>

{#if source.error}
  <Empty
    isError={source.error.status !== 404}
    title={TITLES[source.error.status] ?? "This could not be loaded"}
    text={source.error.status === 404 ? "It has been removed, or it is outside of your stacks." : source.error.message}
  />
{:else if source.isLoading && ["offline", "no-quorum"].includes(connection.state)}
  <Empty title="Waiting for the cluster" text="This loads as soon as the cluster responds." />
{:else if source.value}
  {@render children(source.value)}
{:else}
  <Skeleton />
{/if}
