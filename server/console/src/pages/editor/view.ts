// Sets up CodeMirror for SQL. Tab is not bound, so the keyboard can always leave the editor.

import { autocompletion, closeCompletion } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { PostgreSQL } from "@codemirror/lang-sql";
import { HighlightStyle, bracketMatching, syntaxHighlighting } from "@codemirror/language";
import { Compartment, StateEffect, StateField } from "@codemirror/state";
import { Decoration, type DecorationSet, EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { SchemaCompletion } from "./completion";

const HIGHLIGHTS = HighlightStyle.define([
  { tag: [tags.keyword, tags.null, tags.bool], color: "var(--code-keyword)" },
  { tag: [tags.typeName, tags.standard(tags.name)], color: "var(--accent-text)" },
  { tag: tags.string, color: "var(--ok)" },
  { tag: tags.special(tags.string), color: "var(--text)" },
  { tag: tags.number, color: "var(--warning)" },
  { tag: tags.comment, color: "var(--muted)", fontStyle: "italic" },
]);

const markError = StateEffect.define<DecorationSet>();

/** The mark of an error lasts until the text changes. */
const errorMark = StateField.define({
  create: () => Decoration.none,
  update: (marks, change) =>
    change.effects.find((effect) => effect.is(markError))?.value ?? (change.docChanged ? Decoration.none : marks),
  provide: (field) => EditorView.decorations.from(field),
});

const completion = new Compartment();

interface EditorHandlers {
  onRun: () => void;
  onChange: (text: string) => void;
}

export function createEditor(parent: HTMLElement, doc: string, { onRun, onChange }: EditorHandlers): EditorView {
  const run = (view: EditorView) => {
    closeCompletion(view);
    onRun();
    return true;
  };
  return new EditorView({
    parent,
    doc,
    extensions: [
      keymap.of([{ key: "Mod-Enter", run }, ...defaultKeymap, ...historyKeymap]),
      lineNumbers(),
      history(),
      bracketMatching(),
      autocompletion({ icons: false }),
      PostgreSQL,
      completion.of([]),
      syntaxHighlighting(HIGHLIGHTS),
      errorMark,
      placeholder("SELECT * FROM …"),
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": "SQL", tabindex: "0" }),
      EditorView.updateListener.of((update) => update.docChanged && onChange(update.state.doc.toString())),
    ],
  });
}

/** Completes from the schema of `database`, which is loaded anew at the next completion. */
export function completeFrom(view: EditorView, database: string): void {
  view.dispatch({ effects: completion.reconfigure(new SchemaCompletion(database).extension()) });
}

/** The selection, or else the whole text. */
export function chosenText({ state }: EditorView): { sql: string; from: number } {
  const { from, to, empty } = state.selection.main;
  return empty ? { sql: state.doc.toString(), from: 0 } : { sql: state.sliceDoc(from, to), from };
}

export function clearError(view: EditorView): void {
  view.dispatch({ effects: markError.of(Decoration.none) });
}

/** Underlines the word at `offset`, or the last character for an error at the end, and names its place. */
export function showError(view: EditorView, offset: number): string {
  const { doc } = view.state;
  const from = Math.max(0, Math.min(offset, doc.toString().trimEnd().length - 1));
  const to = Math.min(doc.length, view.state.wordAt(from)?.to ?? 0);
  const end = Math.min(doc.length, Math.max(to, from + 1));
  const marks = end > from ? [Decoration.mark({ class: "cm-error" }).range(from, end)] : [];
  view.dispatch({ effects: [markError.of(Decoration.set(marks)), EditorView.scrollIntoView(from)] });
  const line = doc.lineAt(from);
  return `line ${line.number}, column ${[...doc.sliceString(line.from, from)].length + 1}`;
}
