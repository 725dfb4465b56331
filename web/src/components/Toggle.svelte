<!-- @component Switches a filter in the URL. -->
<script lang="ts">
  import { route, setParams } from "../lib/router.svelte";

  let { param, label }: { param: string; label: string } = $props();
  const isOn = $derived(!!route.param(param));
</script>

<button class="button" aria-pressed={isOn} onclick={() => setParams({ [param]: isOn ? "" : 1, offset: "" })}>{label}</button>
