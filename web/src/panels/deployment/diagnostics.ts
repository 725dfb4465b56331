// Marks the lines of diagnostics in the editor. A mark moves with its line until the next check.

import { StateEffect, StateField, type Text } from "@codemirror/state";
import { Decoration, EditorView } from "@codemirror/view";
import type { Diagnostic } from "../../api/schema";

export const setDiagnostics = StateEffect.define<Diagnostic[]>();

export const diagnosticMarks = StateField.define({
  create: () => Decoration.none,
  update(marks, { effects, changes, newDoc }) {
    const diagnostics = effects.find((effect) => effect.is(setDiagnostics))?.value;
    return diagnostics ? markLines(newDoc, diagnostics) : marks.map(changes);
  },
  provide: (field) => EditorView.decorations.from(field),
});

function markLines(doc: Text, diagnostics: Diagnostic[]) {
  const marks = [...new Set(diagnostics.flatMap(({ Line }) => Line || []))].map((line) => {
    const own = diagnostics.filter(({ Line }) => Line === line);
    const attributes = {
      class: own.some(({ IsError }) => IsError) ? "bad" : "warn",
      "data-message": own.map(({ Message }) => Message).join("\n"),
    };
    return Decoration.line({ attributes }).range(doc.line(Math.min(line, doc.lines)).from);
  });
  return Decoration.set(marks, true);
}
