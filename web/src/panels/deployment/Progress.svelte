<!-- @component The newest deployment of a stack. A successful one takes one line. -->
<script lang="ts">
  import { can } from "../../api/connection.svelte";
  import type { Deployment } from "../../api/schema";
  import Bar from "../../components/Bar.svelte";
  import Prose from "../../components/Prose.svelte";
  import Status from "../../components/Status.svelte";
  import { pathTo } from "../../lib/router.svelte";

  let { deployment }: { deployment: Deployment } = $props();
  const repeatsService = $derived(deployment.Services.some(({ Name, Message }) => deployment.Message === `service ${Name}: ${Message}`));
</script>

<section class="card" aria-label="Deployment">
  <ul class="divided">
    <li class="row wrap">
      <h2>Deployment of revision {deployment.Revision}</h2>
      <Status state={deployment.Outcome} />
      {#if !repeatsService}<span class="muted"><Prose text={deployment.Message} /></span>{/if}
    </li>
    {#each deployment.Services as { Name, ID, Phase, Ready, Desired, Message, FailedTask } (Name)}
      <li>
        <div class="row">
          <div class="grow">
            <a href={ID && pathTo("services", Name)}><strong>{Name}</strong></a>
            <small>
              <Prose text={Message} />
              {#if FailedTask && can("logs")}<a class="link" href={pathTo("tasks", FailedTask, "logs")}>Log of the failed task</a>{/if}
            </small>
          </div>
          {#if Phase === "updating"}<span class="nowrap">{Ready} of {Desired}</span>{/if}
          <Status state={Phase} />
        </div>
        {#if Phase === "updating"}<Bar value={Ready} total={Desired} />{/if}
      </li>
    {/each}
  </ul>
</section>
