<script lang="ts">
  import { can, live } from "../api/connection.svelte";
  import Empty from "../components/Empty.svelte";
  import Heading from "../components/Heading.svelte";
  import HealthOutput from "../components/HealthOutput.svelte";
  import Lazy from "../components/Lazy.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Prose from "../components/Prose.svelte";
  import Status from "../components/Status.svelte";
  import Time from "../components/Time.svelte";
  import { bytes, capitalize, cpuPercent } from "../lib/format";
  import { pathOf, pathTo, route } from "../lib/router.svelte";
  import Logs from "../panels/Logs.svelte";

  const source = live("task", () => ({ task: route.id }));
  let task = $state.raw<typeof source.value>();

  // A crash loop soon removes the task from the history. Its log stays on the screen.
  $effect.pre(() => {
    if (source.value) task = source.value;
  });
</script>

<Heading
  title={task?.Name ?? "Task"}
  parent={task && { name: task.Service, path: pathTo("services", task.Service) }}
  text={task && `${task.Image}${task.Node ? ` · on ${task.Node.Name}` : ""}`}
  tabs={task && ["overview", can("logs") && "logs", task.CanExec && "terminal"]}
>
  {#snippet status()}{#if task}<Status state={source.error ? "removed" : task.Phase} />{/if}{/snippet}
</Heading>

{#if task?.Reason}
  <p class="notice {task.Phase === 'failed' ? 'bad' : 'warn'}"><Prose text={task.Reason} /> <HealthOutput text={task.HealthOutput} /></p>
{/if}
{#if task && route.tab === "logs"}
  <Logs kind="task" name={task.Name} />
{:else}
  <Loaded {source}>
    {#snippet children(task)}
      {#if route.tab === "terminal" && task.CanExec}
        <Lazy module={import("../panels/Terminal.svelte")}>
          {#snippet children(Terminal)}<Terminal container={task.ContainerID} />{/snippet}
        </Lazy>
      {:else if route.tab === "terminal"}
        <div class="card">
          <Empty
            title="No terminal"
            text={["running", "unhealthy"].includes(task.Phase) ? "Your rights do not reach into this task." : "The task does not run."}
          />
        </div>
      {:else}
        <dl class="card padded">
          <dt>State</dt>
          <dd>{capitalize(task.Phase)} <Time time={task.Since} /></dd>
          {#if task.IsPrimary}
            <dt>Role</dt>
            <dd>Primary</dd>
          {/if}
          {#if task.Restarts}
            <dt>Restarts</dt>
            <dd>{task.Restarts} · {task.RestartReason}</dd>
          {/if}
          <dt>Node</dt>
          <dd>
            {#if task.Node}<a class="link" href={pathOf(task.Node)}>{task.Node.Name}</a>{/if}
          </dd>
          <dt>Usage</dt>
          <dd>{task.Usage && `${cpuPercent(task.Usage.CPU)} CPU, ${bytes(task.Usage.Memory)}`}</dd>
          <dt>Addresses</dt>
          <dd>{task.Addresses.join(", ")}</dd>
          <dt>ID</dt>
          <dd><code>{task.ID}</code></dd>
          <dt>Container</dt>
          <dd>
            {#if task.ContainerID}<code>{task.ContainerID}</code>{/if}
          </dd>
        </dl>
      {/if}
    {/snippet}
  </Loaded>
{/if}
