<script lang="ts">
  import { route, setParams } from "../lib/router.svelte";

  let { label }: { label: string } = $props();
</script>

<input
  type="search"
  aria-label={label}
  placeholder={label}
  maxlength="100"
  bind:value={() => route.param("search"), (search) => setParams({ search, offset: "" })}
/>
