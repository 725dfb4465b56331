<script lang="ts">
  import { live } from "../api/connection.svelte";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Prose from "../components/Prose.svelte";
  import Status from "../components/Status.svelte";
  import Time from "../components/Time.svelte";
  import { capitalize } from "../lib/format";
  import { pathTo } from "../lib/router.svelte";

  const source = live("alerts");
</script>

<Heading title="Alerts" text="A problem that lasts goes to the channels, and so does its end." />
<Loaded {source}>
  {#snippet children({ Channels, Silences, Alerts })}
    <section class="card" aria-label="Channels">
      <header><h2>Channels</h2></header>
      {#if Channels.length}
        <ul class="divided">
          {#each Channels as { Channel, Failure } (Channel.ID)}
            <li>
              <div class="row wrap">
                <h3>{Channel.Name}</h3>
                {#each Channel.Stacks as stack}<a class="tag" href={pathTo("stacks", stack)}>{stack}</a>{/each}
                {#if Failure}<Status state="failed" /><Time time={Failure.Since} />{/if}
              </div>
              <small>
                {capitalize(Channel.Kind)} at {Channel.Host}, {Channel.Kind === "heartbeat" ? "every" : "after"}
                {Channel.After / 1e9} s
              </small>
              {#if Failure}<p>{capitalize(Failure.Error)}</p>{/if}
            </li>
          {/each}
        </ul>
      {:else}
        <Empty title="No channels" text="Add one with `swarm alert add NAME URL`." />
      {/if}
    </section>
    {#if Silences.length}
      <section class="card" aria-label="Silences">
        <header><h2>Silences</h2></header>
        <ul class="divided">
          {#each Silences as { Subject, Until } (Subject)}
            <li>
              <h3>{Subject || "All alerts"}</h3>
              <small>ends <Time time={Until} /></small>
            </li>
          {/each}
        </ul>
      </section>
    {/if}
    {#if Alerts.length}
      <section class="card" aria-label="Last problems">
        <header><h2>Last problems</h2></header>
        <ul class="divided">
          {#each Alerts as { Severity, Since, EndedAt, Title, Cause, Path }}
            <li>
              <div class="row wrap">
                <h3><a href={Path}>{Title}</a></h3>
                <Status state={EndedAt ? "resolved" : Severity} />
                <small>began <Time time={Since} /></small>
                {#if EndedAt}<small>ended <Time time={EndedAt} /></small>{/if}
              </div>
              <p><Prose text={Cause} /></p>
            </li>
          {/each}
        </ul>
      </section>
    {/if}
  {/snippet}
</Loaded>

<style>
  .divided > li {
    display: grid;
    gap: 2px;
    padding-block: 14px;
  }
</style>
