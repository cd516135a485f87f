//! Binds what triggers change about a write: a view as the target, and transition tables.
//! Also notes the functions that a table's definitions call.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{PG_TOAST, TableDesc};
use pontoon_catalog::types::function::functions_in;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_types::registry::registry;
use pontoon_types::{Oid, PgType};

use crate::context::Binder;
use crate::rights::policy::barrier;
use crate::routines::user_function::FunctionCalls;
use crate::scope::names::NamedColumn;
use crate::tree::{Callee, Column, Expr, Rel};

impl Binder<'_> {
    /// Notes the functions that a write runs without naming them: triggers, and those of checks, domains and indexes.
    /// Returns whether there may be a trigger.
    pub fn note_write_of(&mut self, table: &TableDesc, event: TriggerEvent) -> bool {
        let (catalog, mut has_triggers) = (self.cx.catalog, false);
        for (reached, event) in catalog.reached_by(table, event) {
            has_triggers |= reached.triggers_on(event).next().is_some();
            if catalog.functions.is_empty() {
                continue;
            }
            let of_indexes = reached
                .indexes
                .iter()
                .flat_map(|index| index.all_sql())
                .chain(reached.partition_sql())
                .map(|sql| &sql.text);
            let texts = reached
                .checks
                .iter()
                .map(|check| &check.expr)
                .chain(of_indexes);
            let mut used = catalog.with_used_types(BTreeSet::from_iter(
                reached
                    .columns
                    .iter()
                    .filter_map(|own| own.domain?.underlying_user_type()),
            ));
            used.extend(texts.flat_map(|sql| functions_in(sql)).map(|(oid, _)| oid));
            for function in used.iter().filter_map(|oid| catalog.functions.get(oid)) {
                self.uses.add_user_call(FunctionCalls::of(function));
                if event != TriggerEvent::Delete && reached.oid == table.oid {
                    self.in_stored_sql(|binder| binder.require_call(function));
                }
            }
        }
        has_triggers |= self
            .cx
            .eval
            .setting("pontoon.force_row_by_row")
            .is_some_and(|value| value == "on" && table.schema != PG_TOAST);
        if has_triggers {
            self.uses.add_triggers();
        }
        has_triggers
    }

    /// The rows of a view with an INSTEAD OF trigger.
    pub(crate) fn view_rows(
        &mut self,
        view: &TableDesc,
    ) -> Result<(Rel, Vec<(usize, Column)>), SqlError> {
        self.count_view()?;
        let query = self.clauses.open_owned(pontoon_parse::parse_query(
            view.view.as_deref().unwrap_or_default(),
        )?);
        let bound = self.in_view(view, |binder| binder.item_query(&query, &view.name, None))?;
        let row = Vec::from_iter(
            view.live_columns()
                .map(|(at, own)| (at, self.table_column(own))),
        );
        let values = bound.columns.iter().map(|own| Expr::Column(own.id, own.ty));
        let rel = Rel::Project {
            exprs: values.zip(row.iter().map(|(_, own)| own.clone())).collect(),
            input: Box::new(bound.rel),
        };
        Ok((
            if view.is_option_on("security_barrier") {
                barrier(rel)
            } else {
                rel
            },
            row,
        ))
    }

    /// The transition table with this name, if the statement belongs to a trigger that has one.
    pub(crate) fn transition_table(&mut self, name: &str) -> Option<(Rel, Vec<NamedColumn>)> {
        let variables = self.visible_variables()?;
        let (parameter, (_, row_type)) = (variables.types.len()..)
            .zip(&variables.tables)
            .find(|(_, (own, _))| own == name)?;
        let (row_type, ty) = (PgType::new(*row_type), PgType::new(row_type.user_array()));
        let rows = match &variables.constants {
            Some(constants) => Expr::Const(constants.get(parameter)?.clone(), ty),
            None => Expr::Param(parameter, ty),
        };
        let function = registry()
            .functions_named("unnest")
            .iter()
            .find(|own| own.args == [Oid::ANYARRAY])?;
        let row = self.new_column(name, row_type);
        let mut columns = vec![NamedColumn::computed(
            Arc::clone(&row.name),
            Expr::Column(row.id, row.ty),
        )];
        let mut rel = Rel::FunctionScan {
            function: Callee::BuiltIn(function),
            args: vec![rows],
            columns: vec![row],
            ordinality: None,
        };
        self.expand_composite(&mut rel, &mut columns)
            .then_some((rel, columns))
    }
}
