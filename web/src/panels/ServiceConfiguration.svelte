<script lang="ts">
  import { join } from "shlex";
  import { openAction } from "../actions/action.svelte";
  import { pairs } from "../actions/edit";
  import { changeAutoscaling, changePlacement, changeSchedule } from "../actions/workloads";
  import { can } from "../api/connection.svelte";
  import type { ServiceDetail } from "../api/schema";
  import Time from "../components/Time.svelte";
  import { bytes, cores } from "../lib/format";

  let { service }: { service: ServiceDetail } = $props();
  const amounts = ({ CPU, Memory }: ServiceDetail["Limits"]) => [CPU && cores(CPU), Memory && bytes(Memory)].filter(Boolean).join(", ");

  let showsValues = $state(false);
  const variables = $derived(showsValues ? service.Env : service.Env.map((variable) => variable.replace(/=.*/s, "=<redacted>")));
</script>

{#snippet lines(name: string, values: string[])}
  <dt>{name}</dt>
  <dd>
    {#each values.filter(Boolean) as value}<pre>{value}</pre>{/each}
  </dd>
{/snippet}

<div class="columns">
  <section class="card">
    <header>
      <h2 class="grow nowrap">Container</h2>
      {#if can("env") && service.Env.length && !showsValues}
        <button class="button" onclick={() => (showsValues = true)}>Show values</button>
      {/if}
    </header>
    <dl class="padded">
      {@render lines("Image", [service.Image])}
      {@render lines("Command", [join(service.Command)])}
      {@render lines("Environment", variables)}
      {@render lines(
        "Mounts",
        service.Mounts.map((mount) => `${mount.Source || mount.Type} → ${mount.Target}${mount.ReadOnly ? " (read-only)" : ""}`),
      )}
      <dt>Reservations</dt>
      <dd>{amounts(service.Reservations)}</dd>
      <dt>Limits</dt>
      <dd>{amounts(service.Limits)}</dd>
    </dl>
  </section>
  <section class="card">
    <header>
      <h2 class="grow nowrap">Service</h2>
      {#if can("deploy") && service.Controller !== "sidecar"}
        {#if service.Mode.endsWith("job")}
          <button class="button" onclick={() => openAction(changeSchedule(service))}>Schedule</button>
        {:else}
          {#if service.Mode === "replicated"}<button class="button" onclick={() => openAction(changeAutoscaling(service))}>
              Autoscaling
            </button>{/if}
          <button class="button" onclick={() => openAction(changePlacement(service))}>Placement</button>
        {/if}
      {/if}
    </header>
    <dl class="padded">
      {@render lines("ID", [service.ID])}
      <dt>Mode</dt>
      <dd>{service.Mode}</dd>
      {@render lines("Constraints", service.Constraints)}
      {@render lines("Labels", pairs(service.Labels))}
      <dt>Updated</dt>
      <dd><Time time={service.UpdatedAt} /> {service.UpdatedBy && `by ${service.UpdatedBy}`}<small>{service.Update?.Message}</small></dd>
    </dl>
  </section>
</div>

<style>
  pre {
    padding-left: 2ch;
    text-indent: -2ch;
  }
</style>
