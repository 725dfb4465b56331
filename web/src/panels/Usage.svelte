<!-- @component CPU, memory and requests over the last hour. -->
<script lang="ts">
  import { live } from "../api/connection.svelte";
  import type { Params } from "../api/http";
  import Loaded from "../components/Loaded.svelte";
  import { bytes, cores, cpuPercent, decimal } from "../lib/format";
  import Chart from "./Chart.svelte";

  let { scope }: { scope: Params } = $props();
  const usage = live("usage", () => scope);

  function roundUp(value: number): number {
    const power = 10 ** Math.floor(Math.log10(value));
    return power * ([1, 2, 4, 6].find((digit) => digit * power >= value) ?? 10);
  }
</script>

<div class="columns">
  <Loaded source={usage}>
    {#snippet children(history)}
      <Chart
        title="CPU"
        {history}
        column={0}
        axisMax={(max) => roundUp(Math.max(max, scope.node ? 1e9 : 1e7))}
        format={scope.node ? cores : cpuPercent}
      />
      <Chart title="Memory" {history} column={1} axisMax={(max) => 2 ** Math.max(20, Math.ceil(Math.log2(max)))} format={bytes} />
      {#if !scope.node}<Chart
          title="Requests"
          {history}
          column={2}
          errorColumn={3}
          axisMax={(max) => roundUp(Math.max(max, 1))}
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
