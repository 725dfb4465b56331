<!-- @component CPU, memory and requests over the last hour. -->
<script lang="ts">
  import { live } from "../api/connection.svelte";
  import type { Params } from "../api/http";
  import Loaded from "../components/Loaded.svelte";
  import { bytes, cpuPercent, decimal } from "../lib/format";
  import Chart from "./Chart.svelte";

  let { scope }: { scope: Params } = $props();
  const usage = live("usage", () => scope);
</script>

<div class="columns">
  <Loaded source={usage}>
    {#snippet children(history)}
      <Chart title="CPU" {history} column={0} scaleMin={1e7} format={cpuPercent} />
      <Chart title="Memory" {history} column={1} scaleMin={2 ** 20} format={bytes} />
      {#if !scope.node}<Chart
          title="Requests"
          {history}
          column={2}
          errorColumn={3}
          scaleMin={1}
          format={(rate) => `${decimal(rate)}/s`}
        />{/if}
    {/snippet}
  </Loaded>
</div>

<style>
  div {
    --width: 260px;
    min-height: 170px;
  }
</style>
