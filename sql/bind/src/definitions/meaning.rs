//! What stored SQL means under a catalog, in a form that can be compared, and the stored form of a statement in a
//! function's body.
//!
//! The text of a definition does not name the casts that it applies, and that of a body does not follow renames. A
//! schema change therefore binds such text again, and fails if it would mean something else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_parse::{Parsed, natural_joins};
use pontoon_types::{Oid, PgType};

use super::stored::{bind_stored_expression, default_value, table_columns};
use super::view_layout::outline;
use super::view_text::ViewEdits;
use crate::context::{BindContext, Binder};
use crate::rights::access::{Protected, check_lookups};
use crate::routines::variable::Variables;
use crate::state::recording::Recording;
use crate::tree::{Expr, Rel};

/// The types, functions and constants of a definition; `None` if it does not bind.
pub type Meaning = Option<Vec<(PgType, String)>>;

fn of_expression(bound: Result<Expr, SqlError>) -> Meaning {
    Some(outline(&Rel::Filter {
        input: Box::new(Rel::Unit),
        predicate: bound.ok()?,
    }))
}

/// The meaning of a stored expression over `columns`.
pub fn meaning_of(cx: &BindContext<'_>, sql: &str, columns: &[ColumnDesc]) -> Meaning {
    of_expression(bind_stored_expression(cx, sql, &table_columns(columns)))
}

/// The meaning of each definition of a relation.
pub fn meanings_of(cx: &BindContext<'_>, table: &TableDesc) -> Vec<Meaning> {
    let mut all = Vec::from_iter(table.queries().map(|query| {
        let mut binder = Binder::new(cx).without_policies().without_folding();
        let statements = binder.stored_statements(query).ok()?;
        let sources = statements.iter().filter_map(|own| own.source());
        Some(sources.flat_map(|(rel, _)| outline(rel)).collect())
    }));
    for (_, column) in table.live_columns() {
        all.extend(
            column
                .default
                .iter()
                .map(|sql| of_expression(default_value(cx, sql, column))),
        );
    }
    for sql in table.clone().row_expressions_mut() {
        all.push(meaning_of(cx, sql, &table.columns));
    }
    let conditions = table.triggers.iter().flat_map(|own| &own.condition);
    all.extend(conditions.map(|sql| meaning_of(cx, sql, &table.condition_columns())));
    all
}

/// Binds a statement of a body, and adds the relations and columns that it names to `uses`. Returns a text of it
/// that does not depend on the search path, the session's settings or later columns.
pub fn stored_statement(
    cx: &BindContext<'_>,
    (parsed, variables): (&Parsed, Arc<Variables>),
    uses: &mut BTreeMap<Oid, BTreeSet<i16>>,
) -> Result<String, SqlError> {
    let (mut binder, mut edits) = (
        Binder::new(cx).without_policies(),
        ViewEdits::of(&parsed.text),
    );
    edits.natural_joins = natural_joins(&parsed.text)?;
    binder.set_variables(Some(variables));
    binder.recording = Recording::Edits(edits);
    binder.statement(&parsed.statement)?;
    let requirements = binder.requirements.take();
    let rights = cx.catalog.rights(cx.eval.current_role());
    check_lookups(&requirements, &rights)?;
    for requirement in requirements.iter().filter(|own| own.depth == 0) {
        if let Protected::Relation(oid, _, columns) = &requirement.on {
            if cx
                .catalog
                .relation(*oid)
                .is_some_and(|own| own.schema() == TEMPORARY)
            {
                return Err(SqlError::unsupported(
                    "a temporary table in a function body that is not a string",
                ));
            }
            uses.entry(*oid)
                .or_default()
                .extend(columns.iter().flatten());
        }
    }
    let mut edits = (binder.recording.take_edits())
        .ok_or_else(|| SqlError::internal("the edits of a body are lost"))?;
    if edits
        .text
        .qualify_members(&parsed.text, &binder.uses.members())?
    {
        return Err(SqlError::unsupported("an operator outside pg_catalog that has its own precedence, in a function body that is not a string")
            .with_hint("Write it as OPERATOR(schema.symbol)."));
    }
    let text = edits.text.apply();
    rights.check_types_in(&text).map(|()| text)
}
