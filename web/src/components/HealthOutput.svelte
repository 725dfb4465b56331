<!-- @component What a failed health check printed. It is empty without an output. -->
<script lang="ts">
  let { text }: { text: string } = $props();
</script>

{#if text}The health check printed: <code>{text}</code>{/if}

<style>
  code {
    overflow-wrap: anywhere;
  }
</style>
