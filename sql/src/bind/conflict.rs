//! ON CONFLICT: infers the arbiter indexes and binds the action on the existing row.

use std::sync::Arc;

use sqlparser::ast::Expr as Ast;

use super::context::Binder;
use super::names::{Clause, Level, Namespace};
use super::position_of;
use super::tree::{Column, ConflictUpdate, Expr, OnConflict};
use super::write::scope_entry;
use crate::catalog::desc::{IndexDesc, TableDesc};
use crate::error::{SqlError, SqlState};
use crate::parse::lexer::char_position;
use crate::parse::statement::{ConflictTarget, OnConflict as AstConflict};

impl Binder<'_> {
    /// Binds the clause. `columns` are those of the proposed row (`excluded`), each with its position in `t`.
    pub(super) fn on_conflict(
        &mut self,
        t: &Arc<TableDesc>,
        alias: &str,
        columns: &[(usize, Column)],
        c: &AstConflict,
    ) -> Result<OnConflict, SqlError> {
        let AstConflict {
            target,
            update,
            position,
        } = c;
        let arbiters = self.arbiters(t, alias, columns, target.as_ref(), *position)?;
        let Some((set, filter)) = update else {
            return Ok(OnConflict {
                arbiters,
                update: None,
            });
        };
        if target.is_none() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "ON CONFLICT DO UPDATE requires inference specification or constraint name",
            )
            .with_hint("For example, ON CONFLICT (column_name).")
            .at(*position));
        }
        let existing: Vec<(usize, Column)> = t
            .live_columns()
            .map(|(i, d)| (i, self.new_column(d.name.as_str(), d.ty)))
            .collect();
        let mut ns = Namespace::of_table(scope_entry(t, alias, &existing));
        let mut excluded = scope_entry(t, "excluded", columns);
        excluded.schema = None;
        ns.add(Namespace::of_table(excluded))?;
        let level = Level::new(ns, None);
        level.clause.set(Clause::Plain("ON CONFLICT DO UPDATE"));
        let set = self.assignments(t, set, &level)?;
        let filter = match filter {
            Some(f) => {
                let bound = self.expr(f, &level)?;
                Some(self.coerce_to_bool(bound, "WHERE", position_of(f))?)
            }
            None => None,
        };
        if set.iter().any(|(_, e)| e.has_subquery())
            || filter.as_ref().is_some_and(Expr::has_subquery)
        {
            return Err(SqlError::unsupported("a subquery in ON CONFLICT DO UPDATE"));
        }
        let generated = self.generated_values(t, &existing)?;
        Ok(OnConflict {
            arbiters,
            update: Some(ConflictUpdate {
                existing,
                set,
                generated,
                filter,
            }),
        })
    }

    /// Infers the unique indexes of a conflict target. Without a target the list is empty, which means any
    /// unique index. The target's WHERE is checked and has no effect: it selects among partial indexes, which
    /// are not supported, and a full index satisfies any predicate, as in PostgreSQL.
    fn arbiters(
        &mut self,
        t: &Arc<TableDesc>,
        alias: &str,
        columns: &[(usize, Column)],
        target: Option<&ConflictTarget>,
        position: usize,
    ) -> Result<Vec<Arc<IndexDesc>>, SqlError> {
        let no_match = || {
            SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                "there is no unique or exclusion constraint matching the ON CONFLICT specification",
            )
        };
        match target {
            None => Ok(Vec::new()),
            Some(ConflictTarget::Constraint(name)) => {
                let found = t
                    .indexes
                    .iter()
                    .find(|i| i.name == name.value && i.constraint.is_some() && i.is_unique());
                match found {
                    Some(i) => Ok(vec![Arc::clone(i)]),
                    None => Err(SqlError::new(
                        SqlState::UNDEFINED_OBJECT,
                        format!(
                            "constraint \"{}\" for table \"{}\" does not exist",
                            name.value, t.name
                        ),
                    )),
                }
            }
            Some(ConflictTarget::Columns(exprs, filter)) => {
                let mut positions = Vec::new();
                for e in exprs {
                    match e {
                        Ast::Identifier(i) => {
                            let p = t.live_columns().find(|(_, c)| c.name == i.value);
                            let Some((p, _)) = p else {
                                return Err(SqlError::new(
                                    SqlState::UNDEFINED_COLUMN,
                                    format!("column \"{}\" does not exist", i.value),
                                )
                                .at(char_position(i.span.start)));
                            };
                            if !positions.contains(&p) {
                                positions.push(p);
                            }
                        }
                        _ => return Err(no_match().at(position)),
                    }
                }
                positions.sort_unstable();
                if let Some(filter) = filter {
                    self.index_predicate(
                        filter,
                        Namespace::of_table(scope_entry(t, alias, columns)),
                    )?;
                }
                let found: Vec<Arc<IndexDesc>> = t
                    .indexes
                    .iter()
                    .filter(|i| i.is_unique())
                    .filter(|i| {
                        let mut indexed: Vec<usize> = i.columns.iter().map(|c| c.column).collect();
                        indexed.sort_unstable();
                        indexed.dedup();
                        indexed == positions
                    })
                    .map(Arc::clone)
                    .collect();
                if found.is_empty() {
                    Err(no_match())
                } else {
                    Ok(found)
                }
            }
        }
    }

    /// Checks the WHERE of a conflict target, which may have any type.
    fn index_predicate(&mut self, filter: &Ast, ns: Namespace) -> Result<(), SqlError> {
        let level = Level::new(ns, None);
        level.clause.set(Clause::Plain("index predicates"));
        let bound = self.expr(filter, &level)?;
        if bound.has_subquery() {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot use subquery in index predicate",
            )
            .at(position_of(filter)));
        }
        self.resolve_unknown(bound).map(drop)
    }
}
