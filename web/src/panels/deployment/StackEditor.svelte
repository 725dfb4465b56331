<!-- @component Edits a stack file with its variables and files. The manager checks it after each pause in typing. -->
<script lang="ts">
  import X from "@lucide/svelte/icons/x";
  import { openAction } from "../../actions/action.svelte";
  import { deployStack } from "../../actions/deployments";
  import type { Draft } from "../../actions/draft.svelte";
  import { encodeBase64, stackField } from "../../actions/edit";
  import type { Diagnostic } from "../../api/schema";
  import { messageOf } from "../../api/http";
  import Prose from "../../components/Prose.svelte";
  import { download } from "../../lib/download";
  import { notifyError } from "../../lib/toast.svelte";
  import YamlEditor from "./YamlEditor.svelte";

  const PAUSE_MS = 400;
  /** No secret or config is larger. */
  const FILE_BYTES_MAX = 1 << 20;
  const EXAMPLE = "services:\n  web:\n    image: shop/web:1\n    deploy:\n      replicas: 2";

  let { draft, isNew }: { draft: Draft; isNew: boolean } = $props();
  let editor: YamlEditor;
  let diagnostics = $state.raw<Diagnostic[]>([]);
  let isPlanning = $state(false);
  const isFilled = $derived(!!draft.name && !!draft.text.trim());
  const ownStacks = stackField().options;

  $effect(() => {
    // Reading the inputs makes each of them restart the pause.
    $state.snapshot([draft.name, draft.text, draft.variables, draft.files]);
    let isCurrent = true;
    const timer = setTimeout(() => check().then((found) => isCurrent && (diagnostics = found)), PAUSE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  });

  async function check(): Promise<Diagnostic[]> {
    if (!isFilled) return [];
    return draft.convert().then(
      ({ Diagnostics }) => Diagnostics,
      (error) => [{ Message: messageOf(error), IsError: true, Line: null }],
    );
  }

  function plan() {
    isPlanning = true;
    openAction(deployStack(draft).finally(() => (isPlanning = false)));
  }

  function chooseFiles(multiple: boolean, use: (file: File) => Promise<unknown>) {
    const input = Object.assign(document.createElement("input"), { type: "file", multiple });
    input.onchange = () => {
      for (const file of input.files!) {
        if (file.size > FILE_BYTES_MAX) notifyError(`${file.name} is larger than 1 MiB.`);
        else use(file).catch(notifyError);
      }
    };
    input.click();
  }

  async function attach(file: File) {
    const data = encodeBase64(new Uint8Array(await file.arrayBuffer()));
    draft.files = [...draft.files.filter(({ path }) => path !== file.name), { path: file.name, data }];
  }
</script>

<div class="layout">
  <section class="card">
    <header>
      <h2 class="grow">Stack file</h2>
      <button class="button" onclick={() => chooseFiles(false, async (file) => (draft.text = await file.text()))}>Open</button>
      <button class="button" disabled={!isFilled} onclick={() => download(`${draft.name}.yml`, [draft.text])}>Download</button>
    </header>
    {#if draft.offer && (!draft.text || draft.foreignAuthor)}
      <div class="padded field">
        <p class="notice warn">
          The stored text comes from {draft.offer.author}. It may differ from what runs, and you would deploy it with your own rights.
        </p>
        {#if !draft.text}<button class="button" onclick={() => draft.openOffer()}>Review the stored text</button>{/if}
      </div>
    {:else if !isNew && !draft.text}
      <p class="padded muted">The managers have no file of this stack. Open or paste it.</p>
    {/if}
    <YamlEditor bind:this={editor} bind:text={draft.text} {diagnostics} example={EXAMPLE} />
    <small class="padded">Tab indents. Escape and then Tab leaves the editor.</small>
  </section>

  <div class="card padded column" spellcheck="false" autocapitalize="off">
    {#if isNew}
      <label class="field">
        <strong>Name</strong>
        {#if ownStacks}
          <select bind:value={draft.name}>
            {#each ownStacks as stack}<option>{stack}</option>{/each}
          </select>
        {:else}
          <input autocomplete="off" bind:value={draft.name} />
        {/if}
      </label>
    {/if}
    <label class="field">
      <strong>Variables</strong>
      <textarea rows="3" autocomplete="off" placeholder="NAME=VALUE" bind:value={draft.variables}></textarea>
    </label>
    <div class="field">
      <strong>Files</strong>
      <small>Each needs the path that the stack file uses. A deployed secret or config without its file keeps its value.</small>
      {#each draft.files as file, index}
        <div class="row">
          <input class="grow" aria-label="Path of file {index + 1}" bind:value={file.path} />
          <button class="icon" title="Remove {file.path}" onclick={() => draft.files.splice(index, 1)}><X /></button>
        </div>
      {/each}
      <button class="button" onclick={() => chooseFiles(true, attach)}>Add files</button>
    </div>
    <div class="field">
      <label class="row"><input type="checkbox" bind:checked={draft.prunes} />Remove services that the file lacks</label>
      <label class="row"><input type="checkbox" bind:checked={draft.rollsBackStack} />Roll all back if one service fails</label>
    </div>
    <div class="field">
      <button class="button primary" disabled={!isFilled || isPlanning} onclick={plan}>{isPlanning ? "Planning…" : "Show the plan"}</button>
      <small>{draft.name ? "Nothing changes until you confirm the plan." : "The stack needs a name."}</small>
      <ul class="field" aria-label="Errors and warnings" aria-live="polite">
        {#each diagnostics as { Message, IsError, Line }}
          <li class={["notice", IsError ? "bad" : "warn"]}>
            {#if Line}<button class="toned" onclick={() => editor.focusLine(Line)}><u>Line {Line}</u></button>{/if}
            <Prose text={Message} />
          </li>
        {/each}
      </ul>
    </div>
  </div>
</div>

<style>
  .layout,
  .field {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 6px;
  }
  .layout {
    align-items: start;
    gap: 16px;
  }
  textarea {
    resize: vertical;
  }
  @media (min-width: 1050px) {
    .layout {
      grid-template-columns: minmax(0, 1fr) 310px;
    }
    .column {
      position: sticky;
      top: 16px;
    }
  }
</style>
