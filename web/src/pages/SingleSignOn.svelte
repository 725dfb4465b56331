<script lang="ts">
  import Trash from "@lucide/svelte/icons/trash-2";
  import { openAction } from "../actions/action.svelte";
  import { addProvider, addRule, describeConditions, removeProvider, removeRule, resumeProvider } from "../actions/sso";
  import { can, poll } from "../api/connection.svelte";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Loaded from "../components/Loaded.svelte";
  import RightsCells from "../components/RightsCells.svelte";
  import Status from "../components/Status.svelte";
  import Time from "../components/Time.svelte";
  import { capitalize } from "../lib/format";

  const source = poll("/swarm/sso");
  const names = $derived(source.value?.Providers.map(({ Name }) => Name) ?? []);
</script>

<Heading title="Single sign-on" text="People and CI jobs log in at a provider, and a rule gives them a role.">
  {#if can("cluster")}<button class="button" onclick={() => openAction(addProvider(names))}>New provider</button>{/if}
  {#if names.length}<button class="button primary" onclick={() => openAction(addRule(names))}>New rule</button>{/if}
</Heading>
<Loaded {source}>
  {#snippet children({ Providers, Rules, URLs })}
    <section class="card" aria-label="Providers">
      <header><h2>Providers</h2></header>
      {#if Providers.length}
        <ul class="divided">
          {#each Providers as { Name, Spec, RedirectURIs, Suspended, Error: error } (Name)}
            <li class="row">
              <div>
                <h3>{Name} <Status state={Suspended ? "suspended" : error ? "failed" : "ready"} /></h3>
                <p>{Spec.ClientID ? "People" : "CI jobs"} of {Spec.Issuer}</p>
                <small>{Spec.ClientID ? `Redirect URIs: ${RedirectURIs.join(" and ")}` : `Audience: ${URLs[0]}`}</small>
                {#if error}<p>{capitalize(error)}</p>{/if}
              </div>
              {#if can("cluster")}
                {#if Suspended}<button class="button" onclick={() => openAction(resumeProvider(Name))}>Resume</button>{/if}
                <button class="icon" title="Remove {Name}" onclick={() => openAction(removeProvider(Name))}><Trash /></button>
              {/if}
            </li>
          {/each}
        </ul>
      {:else}
        <Empty title="No providers" text="An admin of the cluster adds the company's provider, or that of a CI system." />
      {/if}
    </section>
    <section class="card" aria-label="Rules">
      <header><h2>Rules</h2></header>
      {#if Rules.length}
        <div class="rules">
          <table>
            <thead><tr><th>Provider</th><th>Conditions</th><th>Role</th><th>Scope</th><th class="actions">Actions</th></tr></thead>
            <tbody>
              {#each Rules as { Provider, Rule, Error: error } (Rule.ID)}
                <tr>
                  <td><strong>{Provider}</strong></td>
                  <td>
                    {#each describeConditions(Rule) as condition}<p>{condition}</p>{/each}
                    {#if Rule.Origin.Issuers.length}<small>within the rights of {Rule.Origin.Issuers[0].Name}</small>{/if}
                    {#if Rule.ExpiresAt}<small>expires <Time time={Rule.ExpiresAt} /></small>{/if}
                    {#if error}<Status state="failed" /><small>{capitalize(error)}</small>{/if}
                  </td>
                  <RightsCells rights={Rule.Spec.Rights} />
                  <td class="actions">
                    <button class="icon" title="Remove the rule" onclick={() => openAction(removeRule(Rule))}><Trash /></button>
                  </td>
                </tr>
              {/each}
            </tbody>
          </table>
        </div>
      {:else}
        <Empty title="No rules" text="A provider without a rule admits no login." />
      {/if}
    </section>
  {/snippet}
</Loaded>

<style>
  li > div {
    display: grid;
    flex: 1;
    gap: 2px;
    padding-block: 6px;
    overflow-wrap: anywhere;
  }
  .rules {
    overflow-x: auto;
  }
</style>
