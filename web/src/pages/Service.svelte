<script lang="ts">
  import { openAction } from "../actions/action.svelte";
  import { changeEnvironment, changeImage, removeService, restart, rollBack, scale } from "../actions/services";
  import { can, live } from "../api/connection.svelte";
  import type { Reference } from "../api/schema";
  import Heading from "../components/Heading.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Status from "../components/Status.svelte";
  import { count } from "../lib/format";
  import { pathOf, pathTo, route } from "../lib/router.svelte";
  import Canary from "../panels/deployment/Canary.svelte";
  import History from "../panels/deployment/History.svelte";
  import Logs from "../panels/Logs.svelte";
  import Problems, { problemParams } from "../panels/Problems.svelte";
  import RouteLink from "../panels/RouteLink.svelte";
  import ServiceConfiguration from "../panels/ServiceConfiguration.svelte";
  import TaskTable from "../panels/TaskTable.svelte";
  import UpdateProgress from "../panels/UpdateProgress.svelte";
  import Usage from "../panels/Usage.svelte";
  import Autoscaling from "../panels/workloads/Autoscaling.svelte";
  import Schedule from "../panels/workloads/Schedule.svelte";

  const scope = { service: route.id };
  const source = live("service", () => ({ ...scope, limit: 5 }));
  const problems = live("problems", () => ({ ...scope, ...problemParams() }));
  const routes = live("routes", () => scope);
  const service = $derived(source.value);
  const parent = $derived(
    service?.Stack ? { name: service.Stack, path: pathTo("stacks", service.Stack) } : { name: "Services", path: pathTo("services") },
  );
</script>

{#snippet references(name: string, objects: Reference[])}
  <div>
    <dt>{name}</dt>
    <dd>
      {#each objects as object}<a class="tag" href={pathOf(object)}>{object.Name}</a>{/each}
    </dd>
  </div>
{/snippet}

<Heading
  title={service?.Name ?? route.id}
  {parent}
  text={service && `${service.Image} · ${service.Schedule ? "scheduled job" : `${service.Running} of ${count(service.Desired, "task")}`}`}
  tabs={service && ["overview", can("logs") && "logs", "configuration", "history"]}
>
  {#snippet status()}{#if service}<Status state={service.Health} />{/if}{/snippet}
  {#if service && can("scale") && !service.Schedule}
    {#if service.Mode === "replicated" && service.Controller !== "sidecar"}<button
        class="button"
        onclick={() => openAction(scale(service))}
      >
        Scale
      </button>{/if}
    <button class="button" onclick={() => openAction(restart(service))}>Restart</button>
  {/if}
  {#if service && can("deploy")}
    <button class="button" onclick={() => openAction(changeImage(service))}>Image</button>
    <button class="button" onclick={() => openAction(changeEnvironment(service))}>Environment</button>
    {#if service.CanRollBack && !service.Canary}
      <button class="button" onclick={() => openAction(rollBack(service.Name))}>Roll back</button>
    {/if}
    <button class="button bad" onclick={() => openAction(removeService(service))}>Remove</button>
  {/if}
</Heading>

<Loaded {source}>
  {#snippet children(service)}
    {#if route.tab === "logs"}
      <Logs kind="service" name={service.Name} />
    {:else if route.tab === "configuration"}
      <ServiceConfiguration {service} />
    {:else if route.tab === "history"}
      <History kind="service" />
    {:else}
      <Problems problems={problems.value} />
      {#if service.Canary}
        <Canary {service} canary={service.Canary} />
      {:else if service.Update?.State === "updating" || service.Update?.State === "rollback_started"}
        <div class="card padded"><UpdateProgress {service} /></div>
      {/if}
      {#if service.Schedule}<Schedule {service} schedule={service.Schedule} />{/if}
      {#if service.Controller === "autoscaled"}<Autoscaling />{/if}
      <Usage {scope} />
      <dl class="card padded">
        <div>
          <dt>Routes</dt>
          <dd>
            {#each routes.value?.Rows ?? [] as route}<p><RouteLink {route} /></p>{/each}
          </dd>
        </div>
        <div>
          <dt>Ports</dt>
          <dd>{service.Ports.join(", ")}</dd>
        </div>
        {@render references("Networks", service.Networks)}
        {@render references("Secrets", service.Secrets)}
        {@render references("Configs", service.Configs)}
        {#if service.Primary}{@render references("Sidecar of", [service.Primary])}{/if}
        {#if service.Sidecars.length}{@render references("Sidecars", service.Sidecars)}{/if}
        {#if service.Volumes.Total}
          <div>
            <dt>Volumes</dt>
            <dd>
              {#each service.Volumes.Rows as { Volume, Node, Sticky }}
                {#if Volume.startsWith("/")}
                  <span class="tag">{Volume}</span>
                {:else}
                  <a class="tag" href={pathOf({ Kind: "volume", ID: Volume, Name: Volume })}>{Volume}</a>
                {/if}
                <small>on {Node}, {Sticky ? "sticky" : "not sticky"}</small>
              {/each}
              {#if service.Volumes.Total > service.Volumes.Rows.length}<small>
                  and {service.Volumes.Total - service.Volumes.Rows.length} more
                </small>{/if}
            </dd>
          </div>
        {/if}
        {#if service.HostOptions.length}
          <div>
            <dt>Host access</dt>
            <dd>
              {#each service.HostOptions as option}<p><code>{option}</code></p>{/each}
            </dd>
          </div>
        {/if}
      </dl>
      <TaskTable {scope} />
    {/if}
  {/snippet}
</Loaded>
{#if source.error?.status === 404 && can("logs")}
  {#if route.tab === "logs"}
    <Logs kind="service" name={route.id} isRemoved />
  {:else}
    <p><a class="button" href={pathTo("services", route.id, "logs")}>Read the logs that the nodes have kept</a></p>
  {/if}
{/if}

<style>
  dl {
    grid-template-columns: repeat(auto-fit, minmax(140px, 1fr));
  }
  dt {
    margin-bottom: 2px;
    font-size: 12.5px;
  }
</style>
