<script lang="ts">
  import { openAction } from "../actions/action.svelte";
  import { pairs } from "../actions/edit";
  import { activate, changeLabels, changeRole, drain, removeNode } from "../actions/nodes";
  import { can, live } from "../api/connection.svelte";
  import Heading from "../components/Heading.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Meter from "../components/Meter.svelte";
  import NodeStatus from "../components/NodeStatus.svelte";
  import Time from "../components/Time.svelte";
  import { bytes, capitalize, cores, count } from "../lib/format";
  import { pathTo, route } from "../lib/router.svelte";
  import Problems, { problemParams } from "../panels/Problems.svelte";
  import TaskTable from "../panels/TaskTable.svelte";
  import Usage from "../panels/Usage.svelte";

  const scope = { node: route.id };
  const source = live("node", () => scope);
  const problems = live("problems", () => ({ ...scope, ...problemParams() }));
  const node = $derived(source.value);
</script>

<Heading
  title={node?.Name ?? "Node"}
  parent={{ name: "Nodes", path: pathTo("nodes") }}
  text={node && `${capitalize(node.Role)} · ${count(node.Running, "task")}`}
>
  {#snippet status()}{#if node}<NodeStatus {node} />{/if}{/snippet}
  {#if node && can("cluster")}
    {#if node.Availability !== "active"}<button class="button primary" onclick={() => openAction(activate(node))}>Activate</button>{/if}
    {#if node.Availability !== "drain"}<button class="button" onclick={() => openAction(drain(node))}>Drain</button>{/if}
    <button class="button" onclick={() => openAction(changeLabels(node))}>Labels</button>
    <button class="button" onclick={() => openAction(changeRole(node))}>{node.Role === "worker" ? "Promote" : "Demote"}</button>
    {#if node.Role === "worker"}<button class="button bad" onclick={() => openAction(removeNode(node))}>Remove</button>{/if}
  {/if}
</Heading>

<Loaded {source}>
  {#snippet children(node)}
    <Problems problems={problems.value} />
    {#if node.CPU}
      <div class="columns">
        <div class="card padded column">
          <Meter label="CPU" capacity={node.CPU} format={cores} />
          <Meter label="Memory" capacity={node.Memory} format={bytes} />
          <Meter label="Disk" capacity={node.Disk} format={bytes} />
        </div>
        <dl class="card padded">
          <dt>Address</dt>
          <dd>{node.Address}</dd>
          <dt>Platform</dt>
          <dd>{node.Platform}</dd>
          <dt>Engine</dt>
          <dd>{node.EngineVersion}</dd>
          <dt>Joined</dt>
          <dd><Time time={node.CreatedAt} /></dd>
          <dt>ID</dt>
          <dd><code>{node.ID}</code></dd>
          {#if node.Devices.length}
            <dt>Devices</dt>
            <dd>
              {#each node.Devices as { Names, Task, Missing }}
                <p><code>{Names.join(", ")}</code><small>{Task ? `${Missing ? "Gone, and held" : "Held"} by ${Task}` : "Free"}</small></p>
              {/each}
            </dd>
          {/if}
          <dt>Labels</dt>
          <dd>
            {#each pairs(node.Labels) as label}<span class="tag">{label}</span>{/each}
          </dd>
        </dl>
      </div>
      <Usage {scope} />
    {/if}
    <TaskTable {scope} />
  {/snippet}
</Loaded>
