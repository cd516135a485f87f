//! Prints views, indexes and constraints in PostgreSQL's layout, and finds the columns that a stored
//! expression references. The catalog stores an expression as canonical text: SQL with every operation in
//! parentheses.

use std::sync::Arc;

use pontoon_base::keywords;
use pontoon_bind::tree::OutputColumn;
use pontoon_bind::{BindContext, current_text, laid_out};
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, Relation, TableDesc,
};
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::stored_sql::column_reference::columns_in;
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_catalog::stored_sql::pretty::pretty;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_parse::statement::{Deferral, ReferentialAction};
use pontoon_types::Oid;
use pontoon_types::defined::catalog_text;
use pontoon_types::defined::domain::CheckDesc;
use pontoon_types::order::opclass::OperatorClass;
use pontoon_types::registry::EvalContext;

/// An identifier as PostgreSQL prints it.
pub(crate) fn quoted(name: &str) -> String {
    keywords::quoted(name).into_owned()
}

/// `schema.name`.
pub(crate) fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(name))
}

/// What pg_attrdef shows of a column: DEFAULT or the generation expression. An identity column has
/// none.
pub(crate) fn default_text(column: &ColumnDesc) -> Option<&str> {
    if column.identity.is_some() {
        return None;
    }
    // PostgreSQL stores no bare NULL, unless that overrides a domain's default or has to get a typmod.
    let is_bare_null = |sql: &str| {
        sql.strip_prefix("NULL::").is_some_and(|ty| {
            column.domain.is_none()
                && column.ty.typmod < 0
                && ty == catalog_text::type_name(column.ty)
        })
    };
    let default = column.default.as_deref().filter(|sql| !is_bare_null(sql));
    column.generated.as_deref().or(default)
}

pub(crate) fn with_bind_context<T>(
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
    bind: impl FnOnce(&BindContext<'_>) -> T,
) -> T {
    bind(&BindContext {
        catalog,
        search_path: &eval.catalog().search_path(false),
        params: &[],
        eval,
        virtual_table: crate::find,
    })
}

/// For each live column of a relation, whether a write can assign it; `None` if the relation takes no writes.
pub(crate) fn writable_columns(
    relation: Oid,
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
) -> Option<Vec<bool>> {
    match catalog.relation(relation)? {
        Relation::View(view) => with_bind_context(catalog, eval, |cx| {
            pontoon_bind::updatable_columns(cx, &view, false).ok()
        }),
        Relation::Table(table) if !table.is_materialized() => {
            Some(table.live_columns().map(|_| true).collect())
        }
        _ => None,
    }
}

/// Whether a relation takes INSERT and UPDATE.
pub(crate) fn is_writable(
    relation: &TableDesc,
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
) -> bool {
    relation.view.is_none()
        || crate::rules::replaced_events(relation) == 28
        || writable_columns(relation.oid, catalog, eval)
            .is_some_and(|columns| columns.contains(&true))
}

/// The query of a view for pg_get_viewdef.
pub(crate) fn view_definition(
    view: &TableDesc,
    is_pretty: bool,
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
) -> String {
    let names = Vec::from_iter(view.live_columns().map(|(_, column)| column.name.as_str()));
    let Some(query) = view.query() else {
        return String::new();
    };
    let text = with_bind_context(catalog, eval, |cx| {
        let sql = current_text(cx, query, false).unwrap_or_else(|_| query.sql.to_owned());
        laid_out(cx, &sql, &names, is_pretty).map_or_else(
            || written_definition(view, &sql, catalog, eval),
            |text| text + ";",
        )
    });
    shown_sql(&text, eval)
}

/// The result columns of a view's query.
fn output_of(
    query: StoredQuery<'_>,
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
) -> Option<Arc<[OutputColumn]>> {
    with_bind_context(catalog, eval, |cx| cx.output_of_view(query))
}

/// `pg_rewrite.ev_action`. Of PostgreSQL's query tree it has the source of each column, from which PostgREST infers
/// the keys of a view.
pub(crate) fn rule_action(
    view: &TableDesc,
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
) -> String {
    let output = view
        .query()
        .and_then(|query| output_of(query, catalog, eval));
    let entries = (1..)
        .zip(output.as_deref().unwrap_or_default())
        .map(|(number, column)| {
            let (Oid(table), attnum) = column.origin.unwrap_or_default();
            format!("{{TARGETENTRY :resno {number} :resorigtbl {table} :resorigcol {attnum}}}")
        });
    match Vec::from_iter(entries).join(" ") {
        none if none.is_empty() => "({QUERY :commandType 1 :targetList <>})".to_owned(),
        entries => format!("({{QUERY :commandType 1 :targetList ({entries})}})"),
    }
}

/// The query of a view as it was written. If the view's column names differ from the query's, an outer SELECT
/// renames them, because pg_dump writes CREATE VIEW without a column list.
fn written_definition(
    view: &TableDesc,
    sql: &str,
    catalog: &CatalogSnapshot,
    eval: &dyn EvalContext,
) -> String {
    let text = sql.trim().trim_end_matches(';');
    let names = || view.live_columns().map(|(_, column)| column.name.as_str());
    if output_of(
        StoredQuery {
            sql: text,
            names: None,
        },
        catalog,
        eval,
    )
    .is_some_and(|output| !output.iter().map(|c| &*c.name).eq(names()))
    {
        let (alias, list) = (
            quoted(&view.name),
            names().map(quoted).collect::<Vec<_>>().join(", "),
        );
        return format!(" SELECT {list}\n   FROM ({text}) {alias}({list});");
    }
    format!(" {text};")
}

fn column_name(table: &TableDesc, position: usize) -> String {
    table
        .columns
        .get(position)
        .map(|c| quoted(&c.name))
        .unwrap_or_default()
}

/// A key of an index with its non-default operator class and ordering.
pub(crate) fn index_key(
    table: &TableDesc,
    key: &IndexColumn,
    is_pretty: bool,
    cx: &dyn EvalContext,
) -> String {
    let mut text = key.text(table, is_pretty, cx);
    if let Some(name) = key.collation.and_then(|oid| cx.types().collation_name(oid)) {
        text.extend([" COLLATE ", &name]);
    }
    let with_parameter = || {
        key.signature_bytes
            .and(key.class)
            .and_then(OperatorClass::by_oid)
    };
    if let Some(class) = key.explicit_class(table).or_else(with_parameter) {
        text.push(' ');
        text.extend(
            cx.types()
                .member_qualifier(class.oid)
                .map(|schema| quoted(schema) + "."),
        );
        text.push_str(class.name);
        text.extend(
            key.signature_bytes
                .map(|bytes| format!(" (siglen='{bytes}')")),
        );
    }
    if key.descending {
        text.push_str(" DESC");
        if !key.nulls_first {
            text.push_str(" NULLS LAST");
        }
    } else if key.nulls_first {
        text.push_str(" NULLS FIRST");
    }
    text
}

fn include_clause(table: &TableDesc, index: &IndexDesc) -> String {
    if index.include.is_empty() {
        return String::new();
    }
    let names: Vec<String> = index
        .include
        .iter()
        .map(|i| column_name(table, *i))
        .collect();
    format!(" INCLUDE ({})", names.join(", "))
}

/// The storage parameters of an index.
fn with_clause(index: &IndexDesc) -> String {
    let options = index
        .options
        .iter()
        .filter_map(|option| option.split_once('='));
    let options = options.map(|(name, value)| match quoted(value) == value {
        true => format!("{name}={value}"),
        false => format!("{name}='{value}'"),
    });
    match index.options.is_empty() {
        true => String::new(),
        false => format!(" WITH ({})", Vec::from_iter(options).join(", ")),
    }
}

fn exclusion_constraint(
    table: &TableDesc,
    index: &IndexDesc,
    is_pretty: bool,
    cx: &dyn EvalContext,
) -> String {
    let keys = index
        .columns
        .iter()
        .zip(index.exclusion_operators())
        .map(|(key, operator)| {
            let (key, name) = (index_key(table, key, is_pretty, cx), operator.name);
            match cx.types().member_qualifier(operator.oid) {
                Some(schema) => format!("{key} WITH OPERATOR({}.{name})", quoted(schema)),
                None => format!("{key} WITH {name}"),
            }
        });
    let mut text = format!(
        "EXCLUDE USING {} ({})",
        index.method.name(),
        Vec::from_iter(keys).join(", ")
    );
    text.extend([include_clause(table, index), with_clause(index)]);
    text.extend(
        index
            .predicate
            .iter()
            .map(|p| format!(" WHERE ({})", p.shown(is_pretty, cx))),
    );
    text + deferral_text(index.deferral)
}

/// CREATE INDEX. `name` is the table's name as it is to be printed.
pub(crate) fn index_definition(
    (table, index): (&TableDesc, &IndexDesc),
    name: &str,
    is_pretty: bool,
    cx: &dyn EvalContext,
) -> String {
    let keys = index
        .columns
        .iter()
        .map(|key| index_key(table, key, is_pretty, cx));
    let keys: Vec<String> = keys.collect();
    let predicate = index.predicate.as_ref();
    let predicate = predicate.map_or_else(String::new, |p| {
        format!(" WHERE {}", p.shown(is_pretty, cx))
    });
    format!(
        "CREATE {}INDEX {} ON {}{} USING {} ({}){}{}{}{predicate}",
        if index.declared_kind() != IndexKind::Plain {
            "UNIQUE "
        } else {
            ""
        },
        quoted(&index.name),
        if table.is_partitioned() && !is_pretty {
            "ONLY "
        } else {
            ""
        },
        name,
        index.method.name(),
        keys.join(", "),
        include_clause(table, index),
        if index.nulls_not_distinct {
            " NULLS NOT DISTINCT"
        } else {
            ""
        },
        with_clause(index),
    )
}

/// The constraint that an index enforces.
pub(crate) fn key_constraint(
    table: &TableDesc,
    index: &IndexDesc,
    is_pretty: bool,
    cx: &dyn EvalContext,
) -> String {
    if index.declared_kind() == IndexKind::Plain {
        return exclusion_constraint(table, index, is_pretty, cx);
    }
    let keys: Vec<String> = index
        .columns
        .iter()
        .map(|c| column_name(table, c.column))
        .collect();
    let what = match (index.declared_kind(), index.nulls_not_distinct) {
        (IndexKind::Primary, _) => "PRIMARY KEY",
        (_, true) => "UNIQUE NULLS NOT DISTINCT",
        (_, false) => "UNIQUE",
    };
    let (included, deferral) = (include_clause(table, index), deferral_text(index.deferral));
    let period = index.temporal.map_or("", |_| " WITHOUT OVERLAPS");
    format!("{what} ({}{period}){included}{deferral}", keys.join(", "))
}

fn deferral_text(deferral: Deferral) -> &'static str {
    match deferral {
        Deferral::Never => "",
        Deferral::InitiallyImmediate => " DEFERRABLE",
        Deferral::InitiallyDeferred => " DEFERRABLE INITIALLY DEFERRED",
    }
}

/// A foreign key whose referenced table, `parent`, is printed as `parent_name`.
pub(crate) fn foreign_key_constraint(
    table: &TableDesc,
    key: &ForeignKeyDesc,
    parent: &TableDesc,
    parent_name: &str,
) -> String {
    let list = |table: &TableDesc, positions: &[usize]| {
        let names: Vec<_> = positions.iter().map(|p| column_name(table, *p)).collect();
        names.join(", ")
    };
    let (own, other) = (list(table, &key.columns), list(parent, &key.parent_columns));
    let mut text = format!("FOREIGN KEY ({own}) REFERENCES {parent_name}({other})");
    if key.match_full {
        text.push_str(" MATCH FULL");
    }
    for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
        if action != ReferentialAction::NoAction {
            text.push_str(&format!(" ON {event} {}", action.words()));
        }
    }
    if !key.delete_sets.is_empty() {
        text.push_str(&format!(" ({})", list(table, &key.delete_sets)));
    }
    text.push_str(deferral_text(key.deferral));
    text + validity_text(key.not_valid, key.is_unenforced)
}

fn validity_text(not_valid: bool, is_unenforced: bool) -> &'static str {
    match (not_valid, is_unenforced) {
        (_, true) => " NOT ENFORCED",
        (true, false) => " NOT VALID",
        (false, false) => "",
    }
}

/// A CHECK. The canonical text already parenthesizes every operator; the pretty form only where needed.
pub(crate) fn check_constraint(
    check: &CheckDesc,
    no_inherit: bool,
    is_pretty: bool,
    cx: &dyn EvalContext,
) -> String {
    let expr = shown_sql(&check.expr, cx);
    let expr = if is_pretty { pretty(&expr) } else { expr };
    let inherit = if no_inherit { " NO INHERIT" } else { "" };
    let valid = validity_text(check.not_valid, check.is_unenforced);
    format!("CHECK ({expr}){inherit}{valid}")
}

/// Continuations of multi-word type names.
const TYPE_WORDS: &[&str] = &[" varying", " precision", " with", " time", " zone"];

/// Positions of the columns that an expression references, in order of appearance.
pub(crate) fn referenced_columns(table: &TableDesc, expr: &str) -> Vec<usize> {
    let mut positions = Vec::new();
    for (key, _) in columns_in(expr) {
        let position = table
            .columns
            .iter()
            .position(|c| (table.oid, c.attnum) == key);
        positions.extend(position.filter(|own| !positions.contains(own)));
    }
    if positions.is_empty() {
        named_columns(table, expr)
    } else {
        positions
    }
}

/// [`referenced_columns`] in the canonical text of an earlier release: every identifier that matches a column name
/// counts, unless it is part of a type name after `::`, or names a function.
fn named_columns(table: &TableDesc, expr: &str) -> Vec<usize> {
    let mut names = Vec::new();
    let mut in_type = false;
    let mut chars = expr.char_indices().peekable();
    while let Some((start, c)) = chars.next() {
        match c {
            ':' => {
                in_type |= expr.get(start..).is_some_and(|rest| rest.starts_with("::"));
                continue;
            }
            ' ' => continue,
            '(' | ')' | '0'..='9' if in_type => continue,
            '\'' => while chars.next_if(|(_, c)| *c != '\'').is_some() {},
            '"' => {
                let mut name = String::new();
                let is_doubled =
                    |at: usize| expr.get(at..).is_some_and(|rest| rest.starts_with("\"\""));
                while let Some((_, c)) = chars.next_if(|(at, c)| *c != '"' || is_doubled(*at)) {
                    chars.next_if(|_| c == '"');
                    name.push(c);
                }
                names.push(name);
            }
            c if c.is_alphabetic() || c == '_' => {
                let mut end = start + c.len_utf8();
                while let Some((i, c)) = chars.next_if(|(_, c)| c.is_alphanumeric() || *c == '_') {
                    end = i + c.len_utf8();
                }
                if in_type {
                    // Only a multi-word type name continues after its first word.
                    let rest = expr.get(end..).unwrap_or_default();
                    let rest = rest.trim_start_matches(|c: char| "()0123456789".contains(c));
                    in_type = TYPE_WORDS.iter().any(|word| rest.starts_with(word));
                    continue;
                }
                let is_call = matches!(chars.peek(), Some((_, '(')));
                let name = expr.get(start..end).filter(|_| !is_call);
                names.extend(name.map(str::to_owned));
                continue;
            }
            _ => {
                in_type = false;
                continue;
            }
        }
        in_type = false;
        chars.next();
    }
    let mut positions = Vec::new();
    for name in names {
        let column = table.live_columns().find(|(_, c)| c.name == name);
        if let Some((position, _)) = column.filter(|(p, _)| !positions.contains(p)) {
            positions.push(position);
        }
    }
    positions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks() {
        let mut check = CheckDesc {
            oid: Oid(1),
            name: "c".to_owned(),
            expr: "(a > 0)".to_owned(),
            not_valid: false,
            is_unenforced: false,
        };
        let cx = &pontoon_types::testing::FixedContext::UTC;
        assert_eq!(
            check_constraint(&check, false, false, cx),
            "CHECK ((a > 0))"
        );
        check.not_valid = true;
        assert_eq!(
            check_constraint(&check, false, true, cx),
            "CHECK (a > 0) NOT VALID"
        );
    }
}
