<!-- @component The used and the reserved part of a resource. Without `format`, it shows only the percentage. -->
<script lang="ts">
  import Bar from "./Bar.svelte";

  interface Props {
    label: string;
    capacity: { Total: number; Used: number | null; Reserved?: number } | null;
    format?: (value: number) => string;
  }

  let { label, capacity, format }: Props = $props();
  const { Total, Used, Reserved } = $derived(capacity ?? { Total: 0, Used: null });
  const percent = $derived(Total && Math.round((100 * (Used ?? 0)) / Total));
</script>

{#if capacity}
  <div class={["meter", { compact: !format }]}>
    <div class="row"><span class={["grow", { muted: !format }]}>{label}</span><strong>{Used === null ? "–" : `${percent}%`}</strong></div>
    <Bar value={Used ?? 0} total={Total} mark={format && Reserved} tone={percent >= 90 ? "warn" : "busy"} />
    {#if format}
      <small>
        {Used === null ? format(Total) : `${format(Used)} of ${format(Total)} used`}
        {#if Reserved}· {format(Reserved)} reserved{/if}
      </small>
    {/if}
  </div>
{/if}

<style>
  .meter {
    flex: 1;
    min-width: 110px;
  }
  .compact {
    font-size: 12.5px;
  }
</style>
