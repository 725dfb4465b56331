<!-- @component Follows the log of a task, a service or a stack. The nodes apply the search and the times. -->
<script lang="ts">
  import Anser from "anser";
  import { connection } from "../api/connection.svelte";
  import { messageOf, type Params } from "../api/http";
  import { readLogs } from "../api/logs";
  import type { LogLine } from "../api/schema";
  import Filter from "../components/Filter.svelte";
  import Toggle from "../components/Toggle.svelte";
  import { createPalette } from "../lib/colours";
  import { download } from "../lib/download";
  import { count } from "../lib/format";
  import { route, setParams } from "../lib/router.svelte";
  import { notifyError } from "../lib/toast.svelte";
  import LogText from "./LogText.svelte";

  /** Older lines are dropped. */
  const KEPT_LINES_MAX = 10_000;
  const LINES_PER_PAGE = 300;
  const RENDER_INTERVAL_MS = 150;
  /** Each search makes the nodes read their logs, so it waits for a pause in the typing. */
  const SEARCH_DELAY_MS = 300;

  let { kind, name, isRemoved = false }: { kind: "stack" | "service" | "task"; name: string; isRemoved?: boolean } = $props();
  let lines = $state.raw<LogLine[]>([]);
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
  const literal = $derived(search.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&"));
  const pattern = $derived(search ? new RegExp(`(${literal})`, "i") : undefined);
  const filters = $derived({
    [kind]: route.id,
    all: isRemoved || route.param("all") ? 1 : "",
    since: toUtc(route.param("since")),
    until: toUtc(route.param("until")),
  });
  const matching = $derived(frozen ?? lines);
  const shown = $derived(matching.slice(-shownMax));

  // After an outage the log loads anew, so no line is missing or doubled.
  $effect(() => {
    void attempt;
    if (connection.state !== "live") return;
    const abort = new AbortController();
    const params = { ...filters, grep: search && `(?i)${literal}`, tail: 1000, follow: filters.until || isRemoved ? "" : 1 };
    const timer = setTimeout(() => follow(params, abort.signal), search ? SEARCH_DELAY_MS : 0);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  });

  $effect(() => {
    if (shown.length && !frozen) viewport.scrollTop = viewport.scrollHeight;
  });

  /** The fields hold the local time. */
  function toUtc(local: string) {
    return new Date(local).toJSON() ?? "";
  }

  async function follow(params: Params, signal: AbortSignal) {
    let received: typeof lines = [];
    const timer = setInterval(() => (lines = received), RENDER_INTERVAL_MS);
    stream = "loading";
    failure = "";
    frozen = undefined;
    try {
      for await (const batch of readLogs(params, signal)) {
        stream = "open";
        received = received.concat(batch).slice(-KEPT_LINES_MAX);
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
      for await (const batch of readLogs({ ...filters, tail: "all" })) {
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
    {#each [["since", "From"], ["until", "To"]] as [param, label]}
      <label class="row">
        {label}
        <input type="datetime-local" bind:value={() => route.param(param), (time) => setParams({ [param]: time ?? "" })} />
      </label>
    {/each}
    <small class="grow nowrap">{search && count(matching.filter((line) => line.TaskID).length, "matching line")}</small>
    <div class="row wrap">
      {#if kind !== "task" && !isRemoved}<Toggle param="all" label="Removed tasks" />{/if}
      <button class="button" aria-pressed={!frozen} onclick={toggleFollow}>Follow</button>
      <button class="button" disabled={isDownloading} onclick={save}>Download</button>
    </div>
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
  header {
    flex-wrap: wrap;
  }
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
