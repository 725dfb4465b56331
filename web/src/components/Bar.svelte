<!-- @component A share of a total, with an optional mark. The figures stand beside it as text. -->
<script lang="ts">
  let { value, total, mark = 0, tone = "busy" }: { value: number; total: number; mark?: number; tone?: string } = $props();
  const percent = (part: number) => `${total ? Math.min(100, (100 * part) / total) : 0}%`;
</script>

<div class={tone}>
  <span style:width={percent(value)}></span>
  {#if mark}<i style:left={percent(mark)}></i>{/if}
</div>

<style>
  div {
    position: relative;
    height: 6px;
    margin: 5px 0;
    border-radius: 3px;
    background: var(--line);
  }
  span {
    display: block;
    height: 100%;
    border-radius: inherit;
    background: var(--tone);
  }
  .warn span {
    background: #eba228;
  }
  i {
    position: absolute;
    top: -3px;
    width: 2px;
    height: 12px;
    border-radius: 1px;
    background: var(--text);
  }
</style>
