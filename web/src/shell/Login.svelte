<script lang="ts">
  import { connection } from "../api/connection.svelte";
  import { call, messageOf } from "../api/http";
  import { startLogin } from "../api/sso";
  import Command from "../components/Command.svelte";
  import Prose from "../components/Prose.svelte";
  import logo from "./logo.svg";

  const logIn = (provider: string) => startLogin(provider).catch((error) => (connection.loginError = messageOf(error)));
</script>

<main class="column" aria-busy={connection.state === "connecting"}>
  <img src={logo} alt="" width="44" height="44" />
  {#if connection.state === "logged-out"}
    <h1>Log in to Swarm</h1>
    {#if connection.loginError}<p class="notice warn" role="alert"><Prose text={connection.loginError} /></p>{/if}
    {#await call("get", "/swarm/sso/login") then providers}
      {#each providers as provider}<button class="button primary" onclick={() => logIn(provider)}>Log in with {provider}</button>{/each}
    {:catch error}
      <p class="muted">Single sign-on is unavailable: {messageOf(error)}</p>
    {/await}
    <div class="card padded column">
      <p>Run this on a manager, or with your own context, and open the link that it prints.</p>
      <Command text="swarm ui" />
      <small>A link works once, within five minutes. An admin can also create one for you.</small>
    </div>
  {:else if connection.state === "offline"}
    <h1>The manager does not respond</h1>
    <p class="muted">This page keeps trying.</p>
  {/if}
</main>

<style>
  main {
    max-width: 420px;
    margin: 18dvh auto 0;
    padding: 16px;
    text-align: center;
  }
  button {
    justify-content: center;
  }
  img {
    margin: auto;
  }
</style>
