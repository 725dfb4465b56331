<script lang="ts">
  import type { ServiceRow } from "../api/summaries";
  import Bar from "../components/Bar.svelte";
  import { integer } from "../lib/format";
  import { pathTo } from "../lib/router.svelte";

  let { service }: { service: ServiceRow } = $props();
  const done = $derived(service.Update?.Done ?? 0);
</script>

<div class="row">
  <a class="grow" href={pathTo("services", service.Name)}>
    <strong>{service.Name}</strong>
    <span class="muted">{service.Update?.State === "updating" ? "is updating" : "is rolling back"} to {service.Image}</span>
  </a>
  <span class="nowrap">{integer(done)} of {integer(service.Desired)}</span>
</div>
<Bar value={done} total={service.Desired} />
