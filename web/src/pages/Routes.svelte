<script lang="ts">
  import { live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Prose from "../components/Prose.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import { download } from "../lib/download";
  import { pathTo } from "../lib/router.svelte";
  import RouteLink from "../panels/RouteLink.svelte";

  const ISSUERS = { acme: "ACME", "cluster-ca": "Cluster CA", secret: "Secret" };

  const source = live("routes", tableParams);
  const columns = { Route: "name", Service: "service", "Healthy tasks": "", Certificate: "expiry" };
  const root = $derived(source.value?.CACert);
  const hint = $derived(
    source.value?.Enabled
      ? "`swarm service update --route-add HOST:PORT SERVICE` serves a service over HTTPS."
      : "The proxy is off. An admin starts it with `swarm update --proxy=on`.",
  );
</script>

{#snippet problems(findings: { Severity: string; Message: string; Advice: string }[])}
  {#each findings as { Severity, Message, Advice }}
    <p class="toned {Severity === 'error' ? 'bad' : 'warn'}"><Prose text={Message} /><small><Prose text={Advice} /></small></p>
  {/each}
{/snippet}

<Heading title="Routes and certificates">
  {#if root}<button class="button" onclick={() => download("swarm-route-ca.pem", [root])}>Download the cluster CA</button>{/if}
</Heading>
<Table {source} {columns} {hint} noun="routes">
  {#snippet row(route)}
    <tr>
      <td>
        <strong><RouteLink {route} /></strong>
        {@render problems(route.Problems)}
      </td>
      <td class="nowrap">
        {#if route.Service === "(web-ui)"}<span class="muted">This web UI</span>{:else}<a href={pathTo("services", route.Service)}>
            {route.Service}
          </a>{/if}
      </td>
      <td data-label="Healthy tasks" class={route.HealthyTasks ? "" : "bad toned"}>{route.HealthyTasks}/{route.DesiredTasks}</td>
      <td>
        {#each route.Certificates as { Name, Source, Secret, ExpiresAt }}
          <p>{ISSUERS[Source]} {Secret}<small>{route.Certificates.length > 1 ? Name : ""} expires <Time time={ExpiresAt} /></small></p>
        {:else}
          <span class="muted">No TLS</span>
        {/each}
      </td>
    </tr>
  {/snippet}
</Table>
{#if source.value?.DNSZones.length}
  <section class="card" aria-label="DNS zones">
    <table>
      <thead><tr><th>DNS zone</th><th>Provider</th><th>Domains</th></tr></thead>
      <tbody>
        {#each source.value.DNSZones as zone}
          <tr>
            <td><strong>{zone.Name}</strong>{@render problems(zone.Problems)}</td>
            <td>{zone.Provider}</td>
            <td>{zone.Domains.join(", ")}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </section>
{/if}
