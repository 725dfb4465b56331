<script lang="ts">
  let { route }: { route: { Host: string; URL: string } } = $props();
</script>

{#if /^https?:\/\//.test(route.URL)}<a class="link" href={route.URL} target="_blank" rel="noreferrer">
    {route.Host}
  </a>{:else}{route.Host}{/if}
