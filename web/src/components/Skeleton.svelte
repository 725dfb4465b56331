<div class="column padded" role="status" aria-busy="true" aria-label="Loading">
  {#each [45, 80, 60] as width}<span style:width="{width}%"></span>{/each}
</div>

<style>
  span {
    height: 14px;
    border-radius: 7px;
    background: var(--line);
    animation: pulse 1.4s infinite;
  }
</style>
