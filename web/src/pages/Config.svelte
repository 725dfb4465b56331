<script lang="ts">
  import { messageOf, request } from "../api/http";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Skeleton from "../components/Skeleton.svelte";
  import { download } from "../lib/download";
  import { bytes } from "../lib/format";
  import { pathTo, route } from "../lib/router.svelte";

  const config = request<{ Spec: { Data: string } }>("GET", `/configs/${encodeURIComponent(route.id)}`);
  const data = config.then(({ Spec }) => Uint8Array.from(atob(Spec.Data), (character) => character.charCodeAt(0)));
</script>

<Heading title={route.id} parent={{ name: "Configs", path: pathTo("configs") }} />
<section class="card">
  {#await data}
    <Skeleton />
  {:then contents}
    <header>
      <h2 class="grow">{bytes(contents.length)}</h2>
      <button class="button" onclick={() => download(route.id, [contents])}>Download</button>
    </header>
    {#if contents.includes(0)}<Empty title="This config is not text" />{:else}<pre class="padded">{new TextDecoder().decode(
          contents,
        )}</pre>{/if}
  {:catch error}
    <Empty isError title="This could not be loaded" text={messageOf(error)} />
  {/await}
</section>
