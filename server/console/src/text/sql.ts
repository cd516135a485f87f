// Quotes names and values for SQL, and classifies statements by their words.

export function identifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

export function qualified(table: { schema: string; name: string }): string {
  return `${identifier(table.schema)}.${identifier(table.name)}`;
}

/** A string for a statement that takes no parameters. It does not depend on `standard_conforming_strings`. */
export function literal(text: string): string {
  const quoted = `'${text.replaceAll("'", "''")}'`;
  return text.includes("\\") ? `E${quoted.replaceAll("\\", "\\\\")}` : quoted;
}

const COMMENT_OR_LITERAL = /--.*|\/\*[^]*?\*\/|\be'(?:[^'\\]|\\[^])*'|'[^']*'|"[^"]*"|(\$(?:[a-z_]\w*)?\$)[^]*?\1/gi;

/** The text with a space for each comment, string and quoted name. */
export function withoutLiterals(sql: string): string {
  return sql.replace(COMMENT_OR_LITERAL, " ");
}

/** Names the first statement that removes an object or changes every row. This is a reminder, not a guard. */
export function destructiveStatement(sql: string): string | null {
  for (const statement of withoutLiterals(sql).toUpperCase().split(";")) {
    const verb = /^\s*(\w+)/.exec(statement)?.[1];
    if (verb === "DROP" || verb === "TRUNCATE") return verb;
    if (verb === "ALTER" && /\bDROP\s+COLUMN\b/.test(statement)) return "DROP COLUMN";
    if ((verb === "DELETE" || verb === "UPDATE") && !/\bWHERE\b/.test(statement)) return `${verb} without WHERE`;
  }
  return null;
}
