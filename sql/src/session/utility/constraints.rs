//! SET CONSTRAINTS, and the deferred checks before a commit.

use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::names;
use pontoon_exec::integrity;
use pontoon_parse::statement::Name;
use pontoon_types::Oid;

use crate::scheduling;
use crate::session::state::Session;
use crate::session::transaction::warning;

impl Session {
    /// SET CONSTRAINTS; empty `names` means ALL.
    pub(in crate::session) async fn set_constraints(
        &mut self,
        names: &[Name],
        deferred: bool,
    ) -> Result<(), SqlError> {
        if !self.in_block() {
            let message = "SET CONSTRAINTS can only be used in transaction blocks";
            self.shared
                .notice(warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        let mut constraints = None;
        for name in names {
            let (runner, catalog) = self.catalog_for_lookup().await?;
            let found = constraints_named(&catalog, &runner.values.search_path, name, deferred)?;
            constraints.get_or_insert_with(Vec::new).extend(found);
        }
        let tx = self.transaction();
        if tx.has_begun() {
            // Disables replay, which repeats the earlier statements after a conflict: they would run under the
            // new constraint modes.
            tx.replay_log = None;
        }
        self.shared.deferred.set(constraints, deferred);
        self.check_deferred(false).await
    }

    /// Runs the pending checks that are no longer deferred, or all of them if the transaction `commits`.
    pub(in crate::session) async fn check_deferred(
        &mut self,
        commits: bool,
    ) -> Result<(), SqlError> {
        if !self.shared.deferred.is_pending(None) {
            return Ok(());
        }
        let checked = async move {
            let (txn, catalog) = self.begin_kv_statement().await?;
            let mut runner = self.runner(txn);
            let calls = if self.shared.deferred.has_triggers() {
                scheduling::move_to_pool().await;
                FunctionCalls::Volatile
            } else {
                FunctionCalls::None
            };
            let caller = self.begin_calls(&mut runner, self.nesting_within(None), calls)?;
            let cx = runner.context(&catalog, Arc::from([]));
            runner
                .interrupts
                .run(integrity::check_deferred(commits, &cx))
                .await?;
            self.end_calls(&caller);
            Ok(())
        };
        checked.boxed().await
    }
}

/// All constraints of that name in the first schema that has one.
fn constraints_named(
    catalog: &CatalogSnapshot,
    search_path: &[String],
    name: &Name,
    must_be_deferrable: bool,
) -> Result<Vec<Oid>, SqlError> {
    let (schema, name) = names::split(catalog, name)?;
    let schemas: Vec<Oid> = match schema.as_deref() {
        None => names::path_schemas(catalog, search_path).collect(),
        Some(schema) => match catalog.schema_named(schema) {
            Some(oid) => vec![oid],
            None => return Err(names::missing(catalog, "constraint", Some(schema), &name)),
        },
    };
    for schema in schemas {
        let tables = catalog.tables_with_constraint(schema, &name);
        let all = tables.flat_map(|table| table.constraints());
        let found: Vec<_> = all.filter(|(_, known, _)| *known == name).collect();
        if must_be_deferrable && found.iter().any(|(.., when)| !when.is_deferrable()) {
            let message = format!("constraint \"{name}\" is not deferrable");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        if !found.is_empty() {
            return Ok(found.iter().map(|(oid, ..)| *oid).collect());
        }
    }
    let message = format!("constraint \"{name}\" does not exist");
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
}
