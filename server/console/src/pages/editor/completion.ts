// Completes the names of schemas, tables and columns. Columns are loaded only for the tables that the text names.

import type { Completion, CompletionContext, CompletionResult } from "@codemirror/autocomplete";
import { PostgreSQL } from "@codemirror/lang-sql";
import { syntaxTree } from "@codemirror/language";
import { type Relation, listColumns, listRelations } from "../../api/catalog";
import { select } from "../../api/sql";
import { identifier } from "../../text/sql";

const NAME = String.raw`(?:"(?:[^"]|"")+"|[\p{L}_][\p{L}\d_$]*)`;
/** The name that is being typed, after an optional qualifier. */
const TYPED = new RegExp(String.raw`(?:(${NAME})\.)?("[^"]*|[\p{L}_][\p{L}\d_$]*)?$`, "u");
/** A table after a keyword or comma, with its optional schema, and the word that may be its alias. */
const MENTION = new RegExp(
  String.raw`(?:\b(?:from|join|update|into|table)\s+|,\s*)(?:(${NAME})\.)?(${NAME})(?=(?:\s+(?:as\s+)?(${NAME}))?)`,
  "giu",
);
const MENTIONED_MAX = 8;

function unquoted(name: string): string {
  return name.startsWith('"') ? name.slice(1, -1).replaceAll('""', '"') : name.toLowerCase();
}

/** The completions of one database. It keeps what it has loaded; a failure leaves only the keywords. */
export class SchemaCompletion {
  private names?: Promise<{ relations: Relation[]; reserved: Set<string> }>;
  private readonly columns = new Map<string, Promise<{ name: string; type: string }[]>>();

  constructor(private readonly database: string) {}

  private async loadNames() {
    const [relations, keywords] = await Promise.all([
      listRelations(this.database),
      select<{ word: string }>("SELECT word FROM pg_get_keywords() WHERE catcode <> 'U'"),
    ]);
    return { relations, reserved: new Set(keywords.map(({ word }) => word)) };
  }

  private columnsOf({ oid }: Relation) {
    const columns = this.columns.get(oid) ?? listColumns(this.database, oid).catch(() => []);
    this.columns.set(oid, columns);
    return columns;
  }

  async complete(context: CompletionContext): Promise<CompletionResult | null> {
    const { state, pos, explicit } = context;
    if (/String|Comment/.test(syntaxTree(state).resolveInner(pos, -1).name)) return null;
    const line = state.sliceDoc(Math.max(state.doc.lineAt(pos).from, pos - 200), pos);
    // An even number of quotes means that no quoted name is open.
    const isOpen = line.split('"').length % 2 === 0;
    const pattern = isOpen ? TYPED : new RegExp(TYPED.source.replace('"[^"]*|', ""), "u");
    const [, qualifier, typed = ""] = pattern.exec(line) ?? [];
    if (!qualifier && !typed && !explicit) return null;
    this.names ??= this.loadNames().catch(() => ({ relations: [], reserved: new Set<string>() }));
    const { relations, reserved } = await this.names;
    const option = (name: string, type: string, detail: string, boost: number): Completion => {
      const isPlain = !isOpen && /^[a-z_][a-z\d_]*$/.test(name) && !reserved.has(name);
      return { label: isPlain ? name : identifier(name), type, detail, boost };
    };
    const within = qualifier && unquoted(qualifier);
    const mentioned = mentions(state.doc.toString(), relations).filter((one) => !within || one.names.includes(within));
    const columns = await Promise.all(mentioned.slice(0, MENTIONED_MAX).map(({ table }) => this.columnsOf(table)));
    const tables = relations.filter(({ schema }) => schema === (within ?? "public"));
    const schemas = within ? [] : [...new Set(relations.map(({ schema }) => schema))];
    const options = [
      ...columns.flat().map(({ name, type }) => option(name, "property", type, 2)),
      ...tables.map(({ name, kind }) => option(name, "class", kind, 1)),
      ...schemas.map((name) => option(name, "namespace", "schema", 0)),
    ];
    return { from: pos - typed.length, options, validFor: isOpen ? /^"[^"]*$/ : /^[\p{L}\d_$]*$/u };
  }

  extension() {
    return PostgreSQL.language.data.of({ autocomplete: (context: CompletionContext) => this.complete(context) });
  }
}

/** The tables that a text names, each with the names by which it may be qualified. */
function mentions(sql: string, relations: Relation[]): { table: Relation; names: string[] }[] {
  const byName = new Map(relations.map((table) => [JSON.stringify([table.schema, table.name]), table]));
  return [...sql.matchAll(MENTION)].flatMap(([, schema = "public", name = "", alias = name]) => {
    const table = byName.get(JSON.stringify([unquoted(schema), unquoted(name)]));
    return table ? [{ table, names: [table.name, unquoted(alias)] }] : [];
  });
}
