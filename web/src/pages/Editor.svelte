<script lang="ts">
  import { openDraft } from "../actions/draft.svelte";
  import { can } from "../api/connection.svelte";
  import { messageOf } from "../api/http";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Skeleton from "../components/Skeleton.svelte";
  import { pathTo, route } from "../lib/router.svelte";
  import StackEditor from "../panels/deployment/StackEditor.svelte";

  const stack = route.id;
  const opened = openDraft(can("deploy") ? stack : "");
</script>

<Heading title={stack ? `Edit ${stack}` : "New stack"} parent={{ name: stack || "Stacks", path: pathTo("stacks", stack) }} />
{#await opened}
  <Skeleton />
{:then draft}
  {#if can("deploy", stack || undefined)}
    <StackEditor {draft} isNew={!stack} />
  {:else}
    <Empty isError title="Not allowed" text="Only a deployer of the stack or an admin can deploy it." />
  {/if}
{:catch error}
  <Empty isError title="This could not be loaded" text={messageOf(error)} />
{/await}
