<script lang="ts">
  import Check from "@lucide/svelte/icons/check";
  import { connection, live } from "../api/connection.svelte";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Meter from "../components/Meter.svelte";
  import Time from "../components/Time.svelte";
  import { bytes, cores, integer } from "../lib/format";
  import { pathOf, pathTo } from "../lib/router.svelte";
  import Problems, { problemParams } from "../panels/Problems.svelte";
  import UpdateProgress from "../panels/UpdateProgress.svelte";

  const overview = live("overview");
  const problems = live("problems", problemParams);
  const events = live("events", () => ({ limit: 7 }));
</script>

{#snippet figure(label: string, part: number, total: number, path: string)}
  <a class="card padded figure" href={path}>
    <small>{label}</small>
    <strong class={part < total ? "warn toned" : ""}>{integer(part)}</strong>
    <span class="muted nowrap">of {integer(total)}</span>
  </a>
{/snippet}

<Heading title="Overview" />

<Loaded source={overview}>
  {#snippet children({ Services, Tasks, Nodes, Managers, CPU, Memory, Updates })}
    <Loaded source={problems}>
      {#snippet children(page)}
        <Problems problems={page} />
        {#if !page.Total && connection.state === "live"}
          <div class="verdict notice good row">
            <span class="symbol"><Check /></span>
            <div>
              <h2>Everything is well</h2>
              <p class="muted">
                {connection.session?.Rights.Cluster ? "No service, node or certificate" : "Nothing in your stacks"} needs attention.
              </p>
            </div>
          </div>
        {/if}
      {/snippet}
    </Loaded>
    <div class="columns figures">
      {@render figure("Services healthy", Services.Healthy, Services.Total, `${pathTo("services")}?sort=health`)}
      {@render figure("Tasks running", Tasks.Running, Tasks.Desired, pathTo("map"))}
      {@render figure("Nodes ready", Nodes.Ready, Nodes.Total, `${pathTo("nodes")}?sort=state`)}
      {#if Managers}{@render figure("Managers reachable", Managers.Reachable, Managers.Total, `${pathTo("nodes")}?sort=role`)}{/if}
    </div>
    <div class="columns">
      <div class="column">
        {#if CPU}
          <section class="card">
            <header><h2>Capacity</h2></header>
            <div class="column padded">
              <Meter label="CPU" capacity={CPU} format={cores} /><Meter label="Memory" capacity={Memory} format={bytes} />
            </div>
          </section>
        {/if}
        <section class="card">
          <header><h2>Updates in progress</h2></header>
          <ul class="divided">
            {#each Updates.Rows as service}<li><UpdateProgress {service} /></li>{:else}<li class="muted">No update is running.</li>{/each}
            {#if Updates.Total > Updates.Rows.length}<li class="muted">And {Updates.Total - Updates.Rows.length} more.</li>{/if}
          </ul>
        </section>
      </div>
      <section class="card">
        <header><h2>Recent events</h2></header>
        <Loaded source={events}>
          {#snippet children(page)}
            <ul class="divided">
              {#each page.Rows as event}
                <li class="row">
                  <span class="grow">
                    <a href={pathOf(event.Object)}><strong>{event.Object.Name || event.Object.ID}</strong></a>
                    <span class="muted">
                      {event.Detail || `${event.Object.Kind} ${event.Action.replace(/e$/, "ed").replace("_", " ")}`}
                    </span>
                  </span>
                  <Time time={event.Time} />
                </li>
              {:else}
                <li><Empty title="No events" text="Nothing has changed since this manager started." /></li>
              {/each}
            </ul>
          {/snippet}
        </Loaded>
      </section>
    </div>
  {/snippet}
</Loaded>

<style>
  .verdict {
    gap: 14px;
    padding: 18px;
    border-radius: 12px;
  }
  .verdict h2 {
    font-size: 17px;
  }
  .symbol {
    border-radius: 50%;
    background: var(--good);
    color: var(--on-accent);
  }
  .figures {
    --width: 150px;
  }
  .figure strong {
    font-size: 28px;
    letter-spacing: -0.02em;
  }
  .figure:hover {
    border-color: var(--line-strong);
  }
</style>
