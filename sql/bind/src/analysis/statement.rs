//! What all kinds of [`BoundStatement`] have: a command, a source of rows, a target table and a result.

use std::sync::Arc;

use pontoon_base::stack::with_stack;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::temporary::TEMPORARY;

use super::walk::children_mut;
use crate::tree::{
    BoundInsert, BoundStatement, BoundUpdate, Column, Expr, OutputColumn, Rel, Returning,
};

impl BoundStatement {
    /// The name of the command, for messages.
    pub fn command(&self) -> &'static str {
        match self {
            Self::Query(_) => "SELECT",
            Self::Insert(_) => "INSERT",
            Self::Update(_) => "UPDATE",
            Self::Delete(_) => "DELETE",
            Self::Steps(steps) => steps.command,
        }
    }

    /// The command tag without its row count.
    pub fn tag(&self) -> &'static str {
        match self.command() {
            "INSERT" => "INSERT 0",
            command => command,
        }
    }

    /// The result columns; `None` for a write without RETURNING.
    pub fn output(&self) -> Option<&Arc<[OutputColumn]>> {
        let returning: &Option<Returning> = match self {
            Self::Query(query) => return Some(&query.output),
            Self::Insert(insert) => &insert.returning,
            Self::Update(update) => &update.returning,
            Self::Delete(delete) => &delete.returning,
            Self::Steps(all) => {
                return all
                    .steps
                    .iter()
                    .rfind(|step| step.cte.is_none())?
                    .statement
                    .output();
            }
        };
        returning.as_ref().map(|returning| &returning.output)
    }

    /// The table that the statement writes. If it writes several, a permanent table takes precedence over a
    /// temporary one.
    pub fn target_table(&self) -> Option<&TableDesc> {
        match self {
            Self::Query(_) => None,
            Self::Insert(insert) => Some(&insert.table),
            Self::Update(update) => Some(&update.table),
            Self::Delete(delete) => Some(&delete.table),
            Self::Steps(all) => all
                .target_tables()
                .min_by_key(|table| table.schema == TEMPORARY),
        }
    }

    /// The relation that it reads and the columns that it needs of it; `None` for a statement that runs as
    /// several (*steps*), such as MERGE.
    pub fn source(&self) -> Option<(&Rel, Vec<Column>)> {
        Some(match self {
            Self::Query(query) => (&query.rel, query.columns.clone()),
            Self::Insert(insert) => (
                &insert.source,
                insert.columns.iter().map(|(_, c)| c.clone()).collect(),
            ),
            Self::Update(update) => (&update.source, update.source.output()),
            Self::Delete(delete) => (&delete.source, delete.source.output()),
            Self::Steps(_) => return None,
        })
    }

    /// The queries and writes that it consists of, in the order of execution.
    pub fn plain_steps(&self) -> Vec<&Self> {
        match self {
            Self::Steps(all) => {
                Vec::from_iter(all.steps.iter().flat_map(|own| own.statement.plain_steps()))
            }
            plain => vec![plain],
        }
    }

    /// The RETURNING of a plain write.
    pub(crate) fn returning_mut(&mut self) -> Option<&mut Option<Returning>> {
        match self {
            Self::Insert(insert) => Some(&mut insert.returning),
            Self::Update(update) => Some(&mut update.returning),
            Self::Delete(delete) => Some(&mut delete.returning),
            Self::Query(_) | Self::Steps(_) => None,
        }
    }

    /// The relation of [`Self::source`].
    pub fn source_mut(&mut self) -> Option<&mut Rel> {
        match self {
            Self::Query(query) => Some(&mut query.rel),
            Self::Insert(insert) => Some(&mut insert.source),
            Self::Update(update) => Some(&mut update.source),
            Self::Delete(delete) => Some(&mut delete.source),
            Self::Steps(_) => None,
        }
    }

    /// Calls `visit` for the source and for the outermost subqueries of ON CONFLICT and of the tests of new rows.
    pub(crate) fn for_each_rel(&mut self, visit: &mut dyn FnMut(&mut Rel)) {
        fn subqueries(expr: &mut Expr, visit: &mut dyn FnMut(&mut Rel)) {
            if let Expr::Subquery(subquery) = expr {
                visit(&mut subquery.rel);
            }
            with_stack(|| children_mut(expr, &mut |child| subqueries(child, visit)));
        }
        if let Self::Steps(all) = self {
            (all.steps.iter_mut()).for_each(|own| own.statement.for_each_rel(visit));
        }
        if let Self::Insert(insert) = self
            && let Some(update) = insert.on_conflict.as_mut().and_then(|c| c.update.as_mut())
        {
            let values = update.set.iter_mut().map(|(_, value)| value);
            values
                .chain(&mut update.filter)
                .chain(update.tests.iter_mut())
                .for_each(|expr| subqueries(expr, visit));
        }
        if let Self::Insert(BoundInsert { tests, .. }) | Self::Update(BoundUpdate { tests, .. }) =
            self
        {
            tests.iter_mut().for_each(|expr| subqueries(expr, visit));
        }
        if let Some(source) = self.source_mut() {
            visit(source);
        }
    }
}
