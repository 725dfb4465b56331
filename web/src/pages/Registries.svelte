<script lang="ts">
  import { call, messageOf } from "../api/http";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Skeleton from "../components/Skeleton.svelte";
  import Status from "../components/Status.svelte";
  import Time from "../components/Time.svelte";
  import { pathTo } from "../lib/router.svelte";

  const request = call("get", "/swarm/registries");
</script>

<Heading title="Registries" />
<section class="card" aria-label="List of logins">
  {#await request}
    <Skeleton />
  {:then logins}
    {#if logins.length}
      <table>
        <thead><tr><th>Registry</th><th>Scope</th><th>Login</th><th>Updated</th></tr></thead>
        <tbody>
          {#each logins as login}
            <tr>
              <td><strong>{login.Registry}</strong></td>
              <td>
                {#if login.Stack}<a class="tag" href={pathTo("stacks", login.Stack)}>{login.Stack}</a>{:else}Whole cluster{/if}
              </td>
              <td>
                {login.Helper ? `Helper ${login.Helper}` : login.Username}
                {#if login.Error}<Status state="failed" /><small>{login.Error}</small>{/if}
              </td>
              <td><Time time={login.UpdatedAt} /></td>
            </tr>
          {/each}
        </tbody>
      </table>
    {:else}
      <Empty title="No logins" text="`swarm registry login` stores a login with which the nodes pull images." />
    {/if}
  {:catch error}
    <Empty isError title="This could not be loaded" text={messageOf(error)} />
  {/await}
</section>
