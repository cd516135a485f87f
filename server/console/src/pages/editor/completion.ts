// Completes keywords, schemas, tables and columns. Columns are loaded only for the tables that the text names.

import type { Completion, CompletionContext, CompletionResult } from "@codemirror/autocomplete";
import { PostgreSQL } from "@codemirror/lang-sql";
import { syntaxTree } from "@codemirror/language";
import { type Relation, type TableColumn, listColumns, listRelations } from "../../api/catalog";
import { select } from "../../api/sql";
import { identifier } from "../../text/sql";

const WORD = String.raw`[\p{L}_][\p{L}\d_$]*`;
const NAME = String.raw`(?:"(?:[^"]|"")+"|${WORD})`;
/** The name before the cursor, after an optional qualifier. */
const TYPED_WORD = new RegExp(String.raw`(?:(${NAME})\.)?(${WORD})?$`, "u");
const TYPED_IN_QUOTES = new RegExp(String.raw`(?:(${NAME})\.)?("[^"]*)$`, "u");
/** A table after a keyword or comma, with its optional schema, and the word that may be its alias. */
const MENTION = new RegExp(
  String.raw`(?:\b(?:from|join|update|into|table)\s+|,\s*)(?:(${NAME})\.)?(${NAME})(?=(?:\s+(?:as\s+)?(${NAME}))?)`,
  "giu",
);
const MENTIONED_MAX = 8;
const LOOK_BACK_CHARACTERS = 200;

interface Vocabulary {
  relations: Relation[];
  /** Whether each keyword needs quotes as a name. */
  keywords: Map<string, boolean>;
}

function unquoted(name: string): string {
  return name.startsWith('"') ? name.slice(1, -1).replaceAll('""', '"') : name.toLowerCase();
}

/** The tables that a text names, each with the names by which it may be qualified. */
function mentions(sql: string, relations: Relation[]): { table: Relation; names: string[] }[] {
  const byName = new Map(relations.map((table) => [`${table.schema}\0${table.name}`, table]));
  return [...sql.matchAll(MENTION)].flatMap(([, schema = "public", name = "", alias = name]) => {
    const table = byName.get(`${unquoted(schema)}\0${unquoted(name)}`);
    return table ? [{ table, names: [table.name, unquoted(alias)] }] : [];
  });
}

async function loadVocabulary(database: string): Promise<Vocabulary> {
  const [relations, keywords] = await Promise.all([
    listRelations(database),
    select<{ word: string; catcode: string }>("SELECT word, catcode FROM pg_get_keywords()"),
  ]);
  return { relations, keywords: new Map(keywords.map(({ word, catcode }) => [word, catcode !== "U"])) };
}

/** The completions of one database. It keeps what it has loaded, and loads again after a failure. */
export class SchemaCompletion {
  private vocabulary?: Promise<Vocabulary | undefined>;
  private readonly columns = new Map<string, TableColumn[]>();

  constructor(private readonly database: string) {}

  extension() {
    return PostgreSQL.language.data.of({ autocomplete: (context: CompletionContext) => this.complete(context) });
  }

  private async columnsOf({ oid }: Relation): Promise<TableColumn[]> {
    const columns = this.columns.get(oid) ?? (await listColumns(this.database, oid).catch(() => undefined));
    if (columns) this.columns.set(oid, columns);
    return columns ?? [];
  }

  private async complete({ state, pos, explicit }: CompletionContext): Promise<CompletionResult | null> {
    if (/String|Comment/.test(syntaxTree(state).resolveInner(pos, -1).name)) return null;
    const line = state.sliceDoc(Math.max(state.doc.lineAt(pos).from, pos - LOOK_BACK_CHARACTERS), pos);
    const isQuoted = line.split('"').length % 2 === 0;
    const [, qualifier, typed = ""] = (isQuoted ? TYPED_IN_QUOTES : TYPED_WORD).exec(line) ?? [];
    if (!qualifier && !typed && !explicit) return null;
    this.vocabulary ??= loadVocabulary(this.database).catch(() => (this.vocabulary = undefined));
    const vocabulary = await this.vocabulary;
    if (!vocabulary) return null;
    const { relations, keywords } = vocabulary;
    const option = (name: string, detail: string, boost: number): Completion => {
      const isPlain = !isQuoted && /^[a-z_][a-z\d_]*$/.test(name) && !keywords.get(name);
      return { label: isPlain ? name : identifier(name), detail, boost };
    };
    const within = qualifier && unquoted(qualifier);
    const mentioned = mentions(state.doc.toString(), relations).filter((one) => !within || one.names.includes(within));
    const columns = await Promise.all(mentioned.slice(0, MENTIONED_MAX).map(({ table }) => this.columnsOf(table)));
    const tables = relations.filter(({ schema }) => schema === (within ?? "public"));
    const schemas = within ? [] : [...new Set(relations.map(({ schema }) => schema))];
    const words = within || isQuoted ? [] : [...keywords];
    const options = [
      ...columns.flat().map(({ name, type }) => option(name, type, 3)),
      ...tables.map(({ name, kind }) => option(name, kind, 2)),
      ...schemas.map((name) => option(name, "schema", 1)),
      ...words.map(([word, isReserved]) => ({ label: word.toUpperCase(), boost: isReserved ? 0 : -1 })),
    ];
    return { from: pos - typed.length, options, validFor: isQuoted ? /^"[^"]*$/ : /^[\p{L}\d_$]*$/u };
  }
}
