<!-- @component The canary of a service beside its stable tasks, and the decision between them. -->
<script lang="ts">
  import { openAction } from "../../actions/action.svelte";
  import { endCanary } from "../../actions/deployments";
  import { can } from "../../api/connection.svelte";
  import type { CanaryGroup, CanaryStatus, ServiceRow } from "../../api/schema";
  import Bar from "../../components/Bar.svelte";
  import Prose from "../../components/Prose.svelte";
  import { count, integer, shortenDigest } from "../../lib/format";

  let { service, canary }: { service: ServiceRow; canary: CanaryStatus } = $props();
  const share = $derived(canary.SharePercent);
</script>

{#snippet group(title: string, tone: string, { Image, Running, Desired, Requests, FailedRequests }: CanaryGroup, percent: number | null)}
  <div>
    <div class="row">
      <h3 class="grow">{title}</h3>
      {Running} of {count(Desired, "task")}
    </div>
    <Bar value={Running} total={Desired} {tone} />
    <code>{shortenDigest(Image)}</code>
    {#if percent !== null}
      <small>{percent} % of the requests{Requests ? ` · ${integer(FailedRequests)} of ${integer(Requests)} failed` : ""}</small>
    {/if}
  </div>
{/snippet}

<section class="card" aria-label="Canary">
  <header>
    <div class="grow">
      <h2>Canary</h2>
      <small><Prose text={canary.Message} /></small>
      {#if canary.PromotesAt}<small>Automatic promotion from {new Date(canary.PromotesAt).toLocaleTimeString()}</small>{/if}
    </div>
    {#if can("deploy")}
      <button class="button" onclick={() => openAction(endCanary(service, "rollback"))}>Roll back</button>
      <button class="button primary" onclick={() => openAction(endCanary(service, "promote"))}>Promote</button>
    {/if}
  </header>
  <div class="columns padded" style:--width="260px">
    {@render group("Stable version", "good", canary.Stable, share === null ? null : 100 - share)}
    {@render group("New version", "busy", canary.Canary, share)}
  </div>
</section>

<style>
  header > div {
    flex-basis: 260px;
  }
</style>
