<!-- @component Follows the log of a task, a service or a stack. -->
<script lang="ts">
  import Anser from "anser";
  import { connection } from "../api/connection.svelte";
  import { messageOf } from "../api/http";
  import { readLogs } from "../api/logs";
  import type { LogLine } from "../api/schema";
  import Filter from "../components/Filter.svelte";
  import { createPalette } from "../lib/colours";
  import { download } from "../lib/download";
  import { count, integer } from "../lib/format";
  import { route } from "../lib/router.svelte";
  import { notifyError } from "../lib/toast.svelte";
  import LogText from "./LogText.svelte";

  /** A search loads and covers this many lines. Older ones are dropped. */
  const KEPT_LINES_MAX = 10_000;
  const LINES_PER_PAGE = 300;
  const RENDER_INTERVAL_MS = 150;

  let { kind, name }: { kind: "stack" | "service" | "task"; name: string } = $props();
  let lines = $state.raw<(LogLine & { plainText: string })[]>([]);
  /** The lines on the screen while it does not follow. */
  let frozen = $state.raw<typeof lines>();
  let shownMax = $state(LINES_PER_PAGE);
  let stream = $state<"loading" | "open" | "ended">("loading");
  let failure = $state("");
  let attempt = $state(0);
  let isDownloading = $state(false);
  let viewport: HTMLElement;

  const hueOf = createPalette();
  const search = $derived(route.param("search"));
  const pattern = $derived(search ? new RegExp(`(${search.replace(/[^\w\s]/g, "\\$&")})`, "i") : undefined);
  const tail = $derived(search ? KEPT_LINES_MAX : 1000);
  const matching = $derived((frozen ?? lines).filter((line) => !pattern || pattern.test(line.plainText) || line.Task === search));
  const shown = $derived(matching.slice(-shownMax));

  // After an outage the log loads anew, so no line is missing or doubled.
  $effect(() => {
    void attempt;
    if (connection.state !== "live") return;
    const abort = new AbortController();
    follow(abort.signal);
    return () => abort.abort();
  });

  $effect(() => {
    if (shown.length && !frozen) viewport.scrollTop = viewport.scrollHeight;
  });

  async function follow(signal: AbortSignal) {
    let received: typeof lines = [];
    const timer = setInterval(() => (lines = received), RENDER_INTERVAL_MS);
    stream = "loading";
    failure = "";
    frozen = undefined;
    try {
      for await (const batch of readLogs({ [kind]: route.id, tail, follow: 1 }, signal)) {
        stream = "open";
        received = received.concat(batch.map((line) => ({ ...line, plainText: Anser.ansiToText(line.Text) }))).slice(-KEPT_LINES_MAX);
      }
    } catch (error) {
      if (signal.aborted) return;
      failure = messageOf(error);
    } finally {
      clearInterval(timer);
    }
    lines = received;
    stream = "ended";
  }

  async function save() {
    const parts: Blob[] = [];
    isDownloading = true;
    try {
      for await (const batch of readLogs({ [kind]: route.id, tail: "all" })) {
        parts.push(new Blob(batch.map((line) => `${line.Time} ${line.Task}@${line.Node} ${Anser.ansiToText(line.Text)}\n`)));
      }
      download(`${name}.log`, parts);
    } catch (error) {
      notifyError(error);
    }
    isDownloading = false;
  }

  function pauseOnScroll() {
    if (viewport.scrollHeight - viewport.scrollTop - viewport.clientHeight > 40) frozen ??= lines;
  }

  function toggleFollow() {
    frozen = frozen ? undefined : lines;
    shownMax = LINES_PER_PAGE;
  }
</script>

<section class="card" aria-label="Logs" aria-busy={stream === "loading"}>
  <header>
    <Filter label="Search the log" />
    <small class="grow nowrap">{search && `${integer(matching.length)} of the last ${count((frozen ?? lines).length, "line")}`}</small>
    <button class="button" aria-pressed={!frozen} onclick={toggleFollow}>Follow</button>
    <button class="button" disabled={isDownloading} onclick={save}>Download</button>
  </header>
  <!-- svelte-ignore a11y_no_noninteractive_tabindex -->
  <div class="log" role="log" aria-live="off" aria-label="Log of {name}" tabindex="0" bind:this={viewport} onscroll={pauseOnScroll}>
    {#if matching.length > shown.length}<p><button onclick={() => (shownMax += LINES_PER_PAGE)}>Show earlier lines</button></p>{/if}
    {#each shown as line (line)}
      <div class="line {line.Stream}">
        <time title={line.Time}>{new Date(line.Time).toTimeString().slice(0, 8)}</time>
        {#if kind !== "task" && line.TaskID}
          <span class="task" title="on {line.Node}" style:--hue={hueOf(line.Task)}>{line.Task}</span>
        {/if}
        <span class="text"><LogText text={line.Text} {pattern} /></span>
      </div>
    {:else}
      <p>{stream === "loading" ? "Loading…" : search ? "No line matches." : "No output."}</p>
    {/each}
    {#if stream === "ended"}
      <p>{failure ? `The log broke off: ${failure}` : "The log has ended."} <button onclick={() => attempt++}>Load again</button></p>
    {/if}
  </div>
</section>

<style>
  .log {
    height: max(320px, 100dvh - 262px);
    padding: 10px 0;
    overflow: auto;
    border-radius: 0 0 11px 11px;
    background: var(--console);
    color: var(--console-text);
    color-scheme: dark;
    font: 12.5px/1.65 var(--mono);
  }
  .line {
    display: flex;
    flex-wrap: wrap;
    gap: 0 14px;
    padding: 0 16px;
    border-left: 2px solid transparent;
  }
  .stderr {
    border-color: #ff8a90;
  }
  .system {
    border-color: #f2b54a;
    color: #f2b54a;
  }
  time,
  p {
    color: #9a9aab;
  }
  p {
    padding: 4px 18px;
  }
  p button {
    text-decoration: underline;
  }
  .task {
    min-width: 14ch;
    color: oklch(0.8 0.1 var(--hue));
  }
  .text {
    flex: 1 1 260px;
    overflow: hidden;
    white-space: pre-wrap;
  }
  @media (max-width: 720px) {
    header small {
      flex: 100%;
      order: 1;
    }
    small:empty {
      display: none;
    }
    .line {
      padding-block: 3px;
    }
  }
</style>
