<script lang="ts">
  import Trash from "@lucide/svelte/icons/trash-2";
  import { openAction } from "../actions/action.svelte";
  import { createLoginLink, createUser, removeUser, resumeUser } from "../actions/users";
  import { can, live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import RightsCells from "../components/RightsCells.svelte";
  import Table, { tableParams } from "../components/Table.svelte";
  import Time from "../components/Time.svelte";
  import { capitalize } from "../lib/format";

  const source = live("users", tableParams);
  const columns = { User: "name", Role: "role", Scope: "", Credentials: "", Actions: "" };

  /** After a provider's expiry was shortened, an earlier login outlasts the newest one. */
  function longestLasting<T extends { ExpiresAt: string }>(logins: T[]): T[] {
    return logins.toSorted((a, b) => Date.parse(a.ExpiresAt) - Date.parse(b.ExpiresAt)).slice(-1);
  }
</script>

<Heading title="Users">
  {#if can("users")}<button class="button primary" onclick={() => openAction(createUser())}>New user</button>{/if}
</Heading>
<Table {source} {columns} noun="users" hint="A user reaches the cluster with a role, from a browser or with the docker CLI.">
  {#snippet row(user)}
    <tr>
      <td>
        <strong>{user.Name}</strong>{#if user.SSO}<small>{user.SSO.IsJob ? "CI job" : "Single sign-on"}</small>{/if}
      </td>
      <RightsCells rights={user.Rights} />
      <td>
        {#each user.SSO ? longestLasting(user.Credentials) : user.Credentials as { Kind, ExpiresAt, Origin, Suspended }}<p>
            {user.SSO ? "Login" : capitalize(Kind)} <span class="muted">expires</span>
            <Time time={ExpiresAt} />
            {#if Suspended}<strong>Suspended</strong>{/if}
            {#if Origin?.Issuers.length}<small>within the rights of {Origin.Issuers.map(({ Name }) => Name).join(", ")}</small>{/if}
            {#if !Origin?.Complete}<small>unknown issuer</small>{/if}
          </p>{/each}
      </td>
      <td class="actions">
        {#if can("cluster") && user.Credentials.some(({ Suspended }) => Suspended)}
          <button class="button" onclick={() => openAction(resumeUser(user))}>Resume</button>
        {/if}
        <button class="button" onclick={() => openAction(createLoginLink(user))}>Login link</button>
        <button class="icon" title="Remove {user.Name}" onclick={() => openAction(removeUser(user))}><Trash /></button>
      </td>
    </tr>
  {/snippet}
</Table>
