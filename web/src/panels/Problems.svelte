<!-- @component What is wrong now, each with its cause, and a button or a command that repairs it. It is empty while all is well. -->
<script lang="ts" module>
  import { pathOf, pathTo, route } from "../lib/router.svelte";

  const LIMIT = 6;
  const REPAIR_VERBS = {
    "roll-back-stack": "Roll back the stack",
    "roll-back-service": "Roll back",
    "restart-service": "Restart",
    "run-job": "Run again",
    "remove-service": "Remove the service",
    "scale-service": "Change the replicas",
    "change-image": "Change the image",
    "change-placement": "Change the placement",
    "update-secret": "Update the secret",
    "activate-node": "Activate the node",
    "demote-node": "Demote the node",
    "remove-node": "Remove the node",
    "restore-node": "Restore its data",
    "restore-volume": "Restore the volume",
    "move-volume": "Move the volume",
    "cancel-move": "Stop the transfer",
    "forget-volume": "Forget the copy",
    "run-backup": "Back up now",
    "verify-backup": "Verify again",
    "accept-backup-size": "Accept the size",
    "resume-user": "Resume the user",
  };

  export const problemParams = () => ({ limit: LIMIT, offset: route.param("problem") });
</script>

<script lang="ts">
  import CircleAlert from "@lucide/svelte/icons/circle-alert";
  import TriangleAlert from "@lucide/svelte/icons/triangle-alert";
  import { openAction } from "../actions/action.svelte";
  import { can } from "../api/connection.svelte";
  import type { Page } from "../api/objects";
  import type { Problem, Repair } from "../api/schema";
  import Command from "../components/Command.svelte";
  import HealthOutput from "../components/HealthOutput.svelte";
  import Pager from "../components/Pager.svelte";
  import Prose from "../components/Prose.svelte";
  import Time from "../components/Time.svelte";
  import { count } from "../lib/format";

  let { problems }: { problems: Page<Problem> | undefined } = $props();
  const openRepair = (repair: Repair) => openAction(import("../actions/repairs").then((actions) => actions.repairAction(repair)));
</script>

{#if problems?.Total}
  <section class="card" aria-label="Problems">
    <header>
      <h2>{count(problems.Total, "problem")}</h2>
      <Pager total={problems.Total} limit={LIMIT} param="problem" />
    </header>
    <ul class="divided">
      {#each problems.Rows as { Severity, Since, Title, Cause, HealthOutput: output, Advice, Command: line, Object: object, TaskID, Repair: repair }}
        <li>
          <span class="symbol {Severity === 'error' ? 'bad' : 'warn'}" role="img" aria-label={Severity}>
            {#if Severity === "error"}<CircleAlert />{:else}<TriangleAlert />{/if}
          </span>
          <div class="text">
            <div class="row wrap">
              <h3>{Title}</h3>
              <small>began <Time time={Since} /></small>
            </div>
            <p><Prose text={Cause} /> <HealthOutput text={output} /></p>
            {#if Advice}<small><Prose text={Advice} /></small>{/if}
            {#if !repair}<div class="command"><Command text={line} /></div>{/if}
          </div>
          <div class="row wrap">
            {#if TaskID && can("logs")}<a class="button" href={pathTo("tasks", TaskID, "logs")}>Show log</a>{/if}
            {#if repair?.Action === "edit-stack"}
              <a class="button" href={pathTo("editor", repair.Name)}>Edit the stack</a>
            {:else if repair}
              <button class="button" onclick={() => openRepair(repair)}>{REPAIR_VERBS[repair.Action]}</button>
            {/if}
            {#if object && pathOf(object) !== route.url.pathname}<a class="button" href={pathOf(object)}>Open {object.Kind}</a>{/if}
          </div>
        </li>
      {/each}
    </ul>
  </section>
{/if}

<style>
  .divided > li {
    display: flex;
    flex-wrap: wrap;
    align-items: start;
    justify-content: end;
    gap: 10px 14px;
    padding-block: 14px;
  }
  .text {
    display: grid;
    flex: 1 1 220px;
    gap: 2px;
  }
  .command {
    margin-top: 6px;
  }
</style>
