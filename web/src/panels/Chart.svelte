<script lang="ts">
  import { untrack } from "svelte";
  import uPlot from "uplot";
  import "uplot/dist/uPlot.min.css";
  import { connection } from "../api/connection.svelte";
  import type { UsageSummary } from "../api/schema";
  import { theme } from "../lib/theme.svelte";

  interface Props {
    title: string;
    history: UsageSummary;
    column: number;
    errorColumn?: number;
    /** Rounds the largest sample up. A lower bound keeps noise flat. */
    axisMax: (max: number) => number;
    format: (value: number) => string;
  }

  const HEIGHT = 116;
  const SPAN_SECONDS_MIN = 300;

  let { title, history, column, errorColumn = -1, axisMax, format }: Props = $props();
  let width = $state(0);
  let hovered = $state<number | null>();

  const now = $derived(Math.floor(connection.now / 1000 / history.Step) * history.Step);
  const data = $derived.by((): [number[], (number | null)[], (number | null)[]] => {
    const first = Math.max(now - 3600, Math.min(now - SPAN_SECONDS_MIN, ...Object.keys(history.Samples).map(Number)));
    const times = Array.from({ length: (now - first) / history.Step + 1 }, (_, age) => now - age * history.Step).reverse();
    const samples = times.map((time) => history.Samples[time]);
    return [times, samples.map((sample) => sample?.[column] ?? null), samples.map((sample) => sample?.[errorColumn] || null)];
  });
  // An old sample does not stand for the present.
  const index = $derived(hovered ?? data[1].findLastIndex((value, at) => value !== null && at >= data[1].length - 4));
  const value = $derived(data[1][index] ?? null);
  const clock = (seconds: number) => new Date(seconds * 1000).toTimeString().slice(0, 5);

  function draw(element: HTMLElement) {
    const colour = (name: string) => getComputedStyle(element).getPropertyValue(`--${name}`);
    const axis = { stroke: colour("muted"), font: "11px Geist, sans-serif", ticks: { show: false } };
    const options: uPlot.Options = {
      width,
      height: HEIGHT,
      padding: [10, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: { y: { range: (_plot, _min, max) => [0, axisMax(max)] } },
      axes: [
        { ...axis, size: 22, grid: { show: false }, incrs: [60, 120, 300, 600, 1200, 1800], values: (_plot, times) => times.map(clock) },
        {
          ...axis,
          size: 58,
          grid: { stroke: colour("line"), width: 1 },
          splits: (_plot, _axis, _min, max) => [0, max / 2, max],
          values: (_plot, values) => values.map(format),
        },
      ],
      series: [
        {},
        { stroke: colour("accent"), fill: colour("accent") + (theme() === "dark" ? "26" : "1a"), width: 1.75, points: { size: 3 } },
        { stroke: colour("bad"), width: 1.75, points: { show: true, size: 3 } },
      ],
      hooks: { setCursor: [(plot) => (hovered = plot.cursor.idx)] },
    };
    const plot = untrack(() => new uPlot(options, data, element));
    $effect(() => plot.setData(data));
    return () => plot.destroy();
  }
</script>

<section class="card">
  <div class="row">
    <h2 class="grow">{title}</h2>
    {#if typeof hovered === "number"}<small>{clock(data[0][index])}</small>{/if}
    {#if data[2][index]}<span class="bad toned">{format(data[2][index])} fail</span>{/if}
    {#if value === null}<small>No sample</small>{:else}<strong>{format(value)}</strong>{/if}
  </div>
  <div
    role="img"
    aria-label="{title} over the last hour"
    style:height="{HEIGHT}px"
    bind:clientWidth={width}
    {@attach width > 0 && draw}
  ></div>
</section>

<style>
  section {
    padding: 12px 6px 8px 8px;
    overflow: hidden;
  }
  .row {
    height: 32px;
    padding: 0 12px 4px 10px;
  }
  strong {
    font-size: 17px;
  }
</style>
