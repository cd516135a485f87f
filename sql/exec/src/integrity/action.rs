//! [`ChildChange`]: applies CASCADE, SET NULL or SET DEFAULT to one child (referencing) row.

use pontoon_base::error::SqlError;
use pontoon_bind::tree::{Expr, RowTests};
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::statement::ReferentialAction;
use pontoon_plan::eval::eval;
use pontoon_types::Datum;

use super::children::action_of;
use super::events::{Cause, Event};
use super::link::Link;
use crate::context::ExecContext;
use crate::write::{ByPosition, RowChange, RowCompleter, RowRules, changes_unique_key};

/// A referential action, with its expressions and the child table's rules bound.
pub(super) struct ChildChange {
    /// Column positions and new values; empty if the child is deleted. In the n-th
    /// expression, `$1` is the n-th value of the new key of the parent (referenced row).
    set: Vec<(usize, Expr)>,
    rules: RowRules,
    /// The expressions run as the child table's owner; `None` if that is the current role.
    as_owner: Option<ExecContext>,
    /// The action changes unique columns. All children are then written in one batch, because one may take a
    /// key that another frees.
    pub(super) changes_unique_keys: bool,
}

impl ChildChange {
    pub(super) fn new(link: &Link<'_>, cause: Cause) -> Result<Self, SqlError> {
        let (table, desc, cx) = (link.child, link.desc, link.cx);
        let action = action_of(desc, cause);
        let positions: &[usize] = match (cause, action) {
            (Cause::ParentDeleted, ReferentialAction::Cascade) => &[],
            (Cause::ParentDeleted, _) if !desc.delete_sets.is_empty() => &desc.delete_sets,
            _ => &desc.columns,
        };
        let stored = cx.for_stored_expressions();
        let pairs = table
            .columns_at(positions)
            .zip(link.parent.columns_at(&desc.parent_columns));
        let mut set = Vec::with_capacity(positions.len());
        for (position, (column, parent)) in positions.iter().zip(pairs) {
            let value = match action {
                ReferentialAction::Cascade => {
                    stored.bind(|binder| binder.assigned_parameter(parent.ty, column.ty))?
                }
                ReferentialAction::SetDefault => {
                    stored.bind(|binder| binder.default_of(table, *position))?
                }
                _ => Expr::Const(Datum::Null, column.ty),
            };
            set.push((*position, value));
        }
        let writes = cx.eval.writes()?;
        let as_owner = set.first().and_then(|_| writes.acting_as(table.owner));
        let as_owner = as_owner.map(|eval| ExecContext { eval, ..cx.clone() });
        Ok(Self {
            changes_unique_keys: changes_unique_key(table, positions.iter().copied()),
            rules: match set.is_empty() {
                true => RowRules::for_deletes(table),
                false => RowRules::of(table, as_owner.as_ref().unwrap_or(cx))?,
            },
            as_owner,
            set,
        })
    }

    /// The names of the columns that it sets.
    pub(super) fn assigned(&self, child: &TableDesc) -> Vec<String> {
        self.set
            .iter()
            .filter_map(|(at, _)| Some(child.columns.get(*at)?.name.clone()))
            .collect()
    }

    /// The update or deletion of the child row `old`. `parent` is the parent's change, whose `related_key` is
    /// its new key.
    pub(super) async fn of(
        &self,
        link: &Link<'_>,
        old: Vec<Datum>,
        parent: &Event,
    ) -> Result<RowChange, SqlError> {
        let event = if self.set.is_empty() {
            TriggerEvent::Delete
        } else {
            TriggerEvent::Update
        };
        if let Some(rule) = link.child.rules_on(event, link.cx.eval.is_replica()).next() {
            return Err(SqlError::unsupported(
                "a referential action on a table that has a rule for it",
            )
            .with_detail(format!(
                "Table \"{}\" has the rule \"{}\".",
                link.child.name, rule.name
            ))
            .with_hint(
                "Change the referencing rows first, or use a trigger in place of the rule.",
            ));
        }
        let mut new = (!self.set.is_empty()).then(|| old.clone());
        let cx = self.as_owner.as_ref().unwrap_or(link.cx);
        if let Some(row) = &mut new {
            for (n, (position, expr)) in self.set.iter().enumerate() {
                let params = parent.related_key.get(n..).unwrap_or_default();
                let value = eval(expr, &ByPosition(row), cx.eval.as_ref(), params)?;
                if let Some(place) = row.get_mut(*position) {
                    *place = value;
                }
            }
            // With triggers, the row writer completes the row after them.
            if cx.triggers.is_none() {
                let (completer, tests) = (RowCompleter::new(None), RowTests::default());
                completer
                    .complete(&self.rules, Some(&old), row, &tests, cx)
                    .await?;
            }
        }
        Ok(RowChange {
            old: Some(old),
            new,
        })
    }
}
