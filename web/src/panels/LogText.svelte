<!-- @component One line of a log, with its ANSI colours and the matches of a search. -->
<script lang="ts">
  import Anser from "anser";

  /** A line that needs more elements loses its colours and its marks. */
  const PARTS_MAX = 64;

  let { text, pattern }: { text: string; pattern: RegExp | undefined } = $props();
  const spans = $derived(
    Anser.ansiToJson(text, { remove_empty: true }).map((span) => ({
      ...span,
      parts: pattern ? span.content.split(pattern) : [span.content],
    })),
  );
</script>

<!-- The limits on the lightness keep every colour readable. -->
{#if spans.flatMap(({ parts }) => parts).length > PARTS_MAX}{Anser.ansiToText(
    text,
  )}{:else}{#each spans as { parts, fg, bg, decorations }}<span
      class={decorations}
      style:color={fg && `oklch(from rgb(${fg}) max(l, 0.78) min(c, 0.15) h)`}
      style:background={bg && `oklch(from rgb(${bg}) min(l, 0.36) min(c, 0.1) h)`}
    >
      {#each parts as part, index}{#if index % 2}<mark>{part}</mark>{:else}{part}{/if}{/each}
    </span>{/each}{/if}

<style>
  .bold {
    font-weight: 700;
  }
  .italic {
    font-style: italic;
  }
  .underline {
    text-decoration: underline;
  }
  .dim {
    color: #9a9aab;
  }
  mark {
    border-radius: 2px;
    background: #f5c85e;
    color: #000;
  }
</style>
