<script lang="ts">
  import type { ServiceRow } from "../api/schema";
  import Bar from "../components/Bar.svelte";
  import { integer } from "../lib/format";
  import { pathTo } from "../lib/router.svelte";

  let { service }: { service: ServiceRow } = $props();
  const done = $derived(service.Update?.Done ?? 0);
  const hasCanary = $derived(service.Update?.HasCanary);
  const verb = $derived(hasCanary ? "has a canary of" : service.Update?.State === "updating" ? "is updating to" : "is rolling back to");
</script>

<div class="row">
  <a class="grow" href={pathTo("services", service.Name)}>
    <strong>{service.Name}</strong>
    <span class="muted">{verb} {service.Image}</span>
  </a>
  <span class="nowrap">{hasCanary ? "Awaits promotion" : `${integer(done)} of ${integer(service.Desired)}`}</span>
</div>
<Bar value={done} total={service.Desired} />
