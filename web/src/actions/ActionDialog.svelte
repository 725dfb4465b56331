<script lang="ts">
  import { untrack } from "svelte";
  import { connection } from "../api/connection.svelte";
  import { messageOf } from "../api/http";
  import Changes from "../components/Changes.svelte";
  import Command from "../components/Command.svelte";
  import ObjectChanges from "../components/ObjectChanges.svelte";
  import Prose from "../components/Prose.svelte";
  import { navigate } from "../lib/router.svelte";
  import { notify, notifyError } from "../lib/toast.svelte";
  import { dialog, type Action, type Outcome, type Preview } from "./action.svelte";

  const props: { action: Action } = $props();
  const action = untrack(() => props.action);
  const fields = Object.entries(action.fields ?? {});

  let element: HTMLDialogElement | null;
  let values = $state(Object.fromEntries(fields.map(([name, field]) => [name, field.value ?? ""])));
  let isApplying = $state(false);
  let failure = $state("");
  let outcome = $state.raw<Outcome>();

  const { draft, hint } = $derived.by((): { draft?: Preview; hint?: string } => {
    const missing = fields.filter(([name, field]) => !field.isOptional && !values[name]);
    if (missing.length) return { hint: `Fill in: ${missing.map(([, field]) => field.label).join(", ")}.` };
    try {
      const preview = action.preview(values);
      return (preview.changes ?? preview.objects)?.length === 0 ? { hint: "Nothing." } : { draft: preview };
    } catch (error) {
      return { hint: messageOf(error) };
    }
  });

  /** A pause in typing, after which the manager plans the change. */
  const PLAN_DELAY_MS = 200;
  let planned = $state.raw<{ of: Preview; parts: Partial<Preview> }>();
  const isPlanning = $derived(!!draft?.fetchPlan && planned?.of !== draft);
  const preview = $derived(draft && { ...(planned?.of === draft ? planned.parts : {}), ...draft });

  $effect(() => {
    const of = draft;
    const timeout = setTimeout(async () => {
      const parts = await of?.fetchPlan?.().catch((error) => ({ refusal: messageOf(error) }));
      if (parts && of && of === draft) planned = { of, parts };
    }, PLAN_DELAY_MS);
    return () => clearTimeout(timeout);
  });

  function show(node: HTMLDialogElement) {
    node.showModal();
    // The focus would scroll past a long plan.
    node.scrollTop = 0;
  }

  async function apply(event: SubmitEvent) {
    event.preventDefault();
    isApplying = true;
    failure = "";
    try {
      const result: Outcome | undefined = await preview!.apply();
      if (result?.path) navigate(result.path);
      if (element && (result?.output || result?.Warnings?.length)) return (outcome = result);
      notify(`${action.title}: applied.`);
      element?.close();
    } catch (error) {
      failure = messageOf(error);
      if (!element) notifyError(error);
    } finally {
      isApplying = false;
    }
  }
</script>

<dialog
  bind:this={element}
  {@attach show}
  aria-labelledby="action-title"
  oncancel={(event) => isApplying && event.preventDefault()}
  onclose={() => (dialog.action = undefined)}
>
  <form class="column" autocomplete="off" spellcheck="false" autocapitalize="off" onsubmit={apply}>
    <h2 id="action-title">{action.title}</h2>
    {#if outcome}
      <p role="status">{outcome.output?.label ?? "The change is applied, with warnings:"}</p>
      {#if outcome.output}<Command text={outcome.output.text} />{/if}
      {#each outcome.Warnings ?? [] as text}<p class="notice warn"><Prose {text} /></p>{/each}
    {:else}
      {#if fields.length}
        <div class="columns">
          {#each fields as [name, field]}
            <div class={["field", { wide: field.isWide || field.type === "lines" }]}>
              <div class="row">
                <label for="field-{name}">{field.label}</label>
                {#if field.isOptional && fields.length > 1}<small>optional</small>{/if}
              </div>
              {#if field.options}
                <select id="field-{name}" bind:value={values[name]}>
                  {#each field.options as option}<option value={option}>{option || "default"}</option>{/each}
                </select>
              {:else if field.type === "lines"}
                <textarea id="field-{name}" rows={fields.length > 3 ? 2 : 7} placeholder={field.placeholder} bind:value={values[name]}
                ></textarea>
              {:else}
                <input
                  id="field-{name}"
                  type={field.type}
                  min="0"
                  placeholder={field.placeholder}
                  defaultValue={field.value ?? ""}
                  oninput={(event) => (values[name] = event.currentTarget.value.trim())}
                />
              {/if}
            </div>
          {/each}
        </div>
      {/if}
      <section>
        <h3>What will change</h3>
        {#if preview?.refusal}<p class="notice bad" role="alert"><Prose text={preview.refusal} /></p>{/if}
        {#if preview?.changes}<Changes changes={preview.changes} />{/if}
        {#if preview?.objects}<ObjectChanges objects={preview.objects} fetchValues={preview.fetchValues} />{/if}
        <p class="muted" aria-live="polite">
          {#if preview}<Prose text={preview.effect ?? (isPlanning ? "Planning…" : "")} />{:else}{hint}{/if}
        </p>
        {#each preview?.notes ?? [] as text}<p class="muted"><Prose {text} /></p>{/each}
        {#each preview?.warning?.split("\n").filter(Boolean) ?? [] as text}<p class="notice warn"><Prose {text} /></p>{/each}
      </section>
      {#if preview}
        <section>
          <h3>The same on the command line</h3>
          <Command text={preview.command} />
        </section>
      {/if}
    {/if}
    <div class="buttons row wrap">
      {#if failure}<p class="notice bad" role="alert"><Prose text={failure} /></p>{/if}
      <button type="button" class="button" disabled={isApplying} onclick={() => element?.close()}>{outcome ? "Close" : "Cancel"}</button>
      {#if !outcome}
        <button
          class={["button primary", { bad: action.isDestructive }]}
          disabled={!draft || !!draft.refusal || isPlanning || isApplying || connection.state !== "live"}
        >
          {isApplying ? "Applying…" : action.verb}
        </button>
      {/if}
    </div>
  </form>
</dialog>

<style>
  form {
    --width: 220px;
    padding: 20px 22px 0;
  }
  h2 {
    font-size: 17px;
  }
  h3,
  label {
    font-size: 13px;
    font-weight: 550;
  }
  .columns {
    row-gap: 10px;
  }
  section,
  .field {
    display: grid;
    gap: 6px;
  }
  .wide {
    grid-column: 1 / -1;
  }
  textarea {
    resize: vertical;
  }
  .buttons {
    position: sticky;
    bottom: 0;
    justify-content: end;
    margin: 0 -22px;
    padding: 14px 22px;
    border-top: 1px solid var(--line);
    background: var(--surface);
  }
  .notice {
    width: 100%;
    white-space: pre-line;
  }
</style>
