<!-- @component Edits YAML, and marks the lines of diagnostics. -->
<script lang="ts">
  import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
  import { yaml } from "@codemirror/lang-yaml";
  import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
  import { EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
  import { tags } from "@lezer/highlight";
  import { onMount } from "svelte";
  import type { Diagnostic } from "../../api/schema";
  import { diagnosticMarks, setDiagnostics } from "./diagnostics";

  let { text = $bindable(), diagnostics, example }: { text: string; diagnostics: Diagnostic[]; example: string } = $props();

  const COLOURS = HighlightStyle.define([
    { tag: tags.propertyName, color: "var(--accent)" },
    { tag: tags.string, color: "var(--good)" },
    { tag: [tags.comment, tags.punctuation], color: "var(--muted)" },
    { tag: [tags.labelName, tags.typeName], color: "var(--warn)" },
  ]);
  const THEME = EditorView.theme({
    "&.cm-focused": { outline: "2px solid var(--accent)", outlineOffset: "-1px" },
    ".cm-scroller": { font: "inherit" },
    ".cm-content": { minHeight: "52dvh", padding: "10px 0", caretColor: "var(--text)" },
    ".cm-gutters": { border: "0", padding: "0 6px", background: "none", color: "var(--muted)" },
    ".cm-placeholder": { color: "var(--muted)" },
  });

  let parent: HTMLElement;
  let view: EditorView;

  onMount(() => {
    const extensions = [
      [yaml(), syntaxHighlighting(COLOURS), THEME, lineNumbers(), EditorView.lineWrapping, placeholder(example), diagnosticMarks],
      [history(), keymap.of([...defaultKeymap, ...historyKeymap, indentWithTab])],
      EditorView.contentAttributes.of({ "aria-label": "Stack file" }),
      EditorView.updateListener.of(({ docChanged, state }) => docChanged && (text = state.doc.toString())),
    ];
    view = new EditorView({ parent, doc: text, extensions });
    return () => view.destroy();
  });

  $effect(() => {
    if (text !== view.state.doc.toString()) view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } });
  });
  $effect(() => view.dispatch({ effects: setDiagnostics.of(diagnostics) }));

  export function focusLine(line: number) {
    const { doc } = view.state;
    view.dispatch({ selection: { anchor: doc.line(Math.min(line, doc.lines)).to }, scrollIntoView: true });
    view.focus();
  }
</script>

<div bind:this={parent}></div>

<style>
  div {
    font: 13px/1.6 var(--mono);
  }
  div :global([data-message]) {
    background: var(--tint);
    box-shadow: -3px 0 var(--tone);
  }
  div :global([data-message])::after {
    content: attr(data-message);
    display: block;
    color: var(--tone);
    font-family: Geist, sans-serif;
  }
</style>
