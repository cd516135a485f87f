//! Checks the indexes, foreign keys, CHECK constraints, domains and partition bound of a salvaged table against its rows.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::table::key::{PRIMARY, index_span, is_primary};
use pontoon_exec::integrity::validate_rows;
use pontoon_exec::write::{ByPosition, bind_checks, has_row_out_of_bounds, index_matches_rows};
use pontoon_exec::{ExecContext, backfill_index};
use pontoon_kv::ScanOptions;
use pontoon_plan::eval::eval;
use pontoon_types::Oid;

use super::checker::{Checker, TableStep, described, is_violation};

/// Separates a violation, which is a finding, from a failure of the check itself.
fn violation<T>(outcome: Result<T, SqlError>) -> Result<Result<T, String>, SqlError> {
    match outcome {
        Ok(value) => Ok(Ok(value)),
        Err(error) if is_violation(&error) => Ok(Err(described(&error))),
        Err(error) => Err(error),
    }
}

/// The table's descriptor in which `old` has a new id, and so no entries, and that index.
fn renumbered(table: &TableDesc, old: &IndexDesc, is_building: bool) -> (TableDesc, IndexDesc) {
    let mut new = table.clone();
    let index = IndexDesc {
        id: new.take_index_id(),
        is_building,
        ..old.clone()
    };
    new.replace_index(index.clone());
    (new, index)
}

impl Checker {
    /// Rebuilds each index that differs from the rows. One that the rows violate is left empty and invalid.
    pub(super) async fn check_indexes(&mut self, table: (Oid, Oid)) -> Result<(), SqlError> {
        let indexes = self.begin(table).await?.table.indexes.clone();
        for old in indexes.iter().filter(|index| !is_primary(index)) {
            self.result.indexes += 1;
            let step = self.begin(table).await?;
            let cx = step.context();
            let matches = violation(index_matches_rows(&step.table, old, &cx).await)? == Ok(true);
            // The entries of these can conflict under different keys, which only a build tests.
            if matches && !old.is_exclusion() && !old.deferral.is_deferrable() {
                continue;
            }
            let (new, index) = renumbered(&step.table, old, false);
            match violation(backfill_index(&step.table, &index, &cx).await)? {
                Ok(()) if matches => {}
                Ok(()) => {
                    step.commit(new, Some(old.id)).await?;
                    let what = format!("index {} differed from the rows, and is rebuilt", old.name);
                    self.report(&step, &what, None);
                }
                Err(why) => {
                    drop(step);
                    self.invalidate(table, old, &why).await?;
                }
            }
        }
        Ok(())
    }

    async fn invalidate(
        &mut self,
        table: (Oid, Oid),
        old: &Arc<IndexDesc>,
        why: &str,
    ) -> Result<(), SqlError> {
        let step = self.begin(table).await?;
        let (new, _) = renumbered(&step.table, old, true);
        step.commit(new, Some(old.id)).await?;
        let what = format!("index {} is invalid: {why}", old.name);
        let name = step.quoted(&old.name);
        let remedy = format!("Correct the rows, then: REINDEX INDEX {name}");
        self.report(&step, &what, Some(remedy));
        Ok(())
    }

    /// Marks each foreign key and CHECK constraint that a row violates as NOT VALID.
    pub(super) async fn check_constraints(&mut self, table: (Oid, Oid)) -> Result<(), SqlError> {
        let step = self.begin(table).await?;
        let (mut new, mut cx) = (TableDesc::clone(&step.table), step.context());
        cx.txn = cx.txn.unvalidated();
        for key in new.foreign_keys.iter_mut().filter(|key| !key.not_valid) {
            self.result.constraints += 1;
            if let Err(why) = violation(validate_rows(step.table.oid, key, &cx).await)? {
                key.not_valid = true;
                self.report_not_valid(&step, &key.name, &why);
            }
        }
        for check in new.checks.iter_mut().filter(|check| !check.not_valid) {
            self.result.constraints += 1;
            let name = step.quoted(&step.table.name);
            let sql = format!(
                "SELECT 1 FROM ONLY {name} WHERE NOT ({}) LIMIT 1",
                check.expr
            );
            let why = match violation(step.runner.query(&step.catalog, &sql).await)? {
                Ok(rows) if rows.is_empty() => continue,
                Ok(_) => "a row violates it".to_owned(),
                Err(why) => why,
            };
            check.not_valid = true;
            self.report_not_valid(&step, &check.name, &why);
        }
        self.check_domains(&step, &cx).await?;
        if step.table.inheritance.bound.is_some() && has_row_out_of_bounds(&step.table, &cx).await?
        {
            let what = "a row is outside the bound of the partition, and queries of its parent may miss it";
            let remedy = "Detach the partition, move those rows, and attach it again.";
            self.report(&step, what, Some(remedy.to_owned()));
        }
        step.commit(new, None).await
    }

    /// Reports each column with a value that its domain refuses.
    async fn check_domains(&mut self, step: &TableStep, cx: &ExecContext) -> Result<(), SqlError> {
        let (mut checks, layout) = (bind_checks(&step.table, cx)?, cx.layout(&step.table)?);
        checks.retain(|check| check.column.is_some());
        let mut scan = cx.txn.scan(
            index_span(step.table.storage, PRIMARY),
            ScanOptions::default(),
        );
        while !checks.is_empty()
            && let Some(batch) = scan.next_batch().await?
        {
            let rows = batch.iter().map(|(_, stored)| layout.datums(stored));
            let rows: Vec<_> = rows.collect::<Result<_, _>>()?;
            for check in std::mem::take(&mut checks) {
                let test = |row: &Vec<_>| {
                    eval(&check.condition, &ByPosition(row), &*cx.eval, &[]).map(drop)
                };
                let column = check.column.and_then(|at| step.table.columns.get(at));
                match (violation(rows.iter().try_for_each(test))?, column) {
                    (Err(why), Some(column)) => {
                        let what = format!("column {}: {why}", column.name);
                        self.report(step, &what, Some("Correct the values.".to_owned()));
                    }
                    _ => checks.push(check),
                }
            }
        }
        Ok(())
    }

    fn report_not_valid(&mut self, step: &TableStep, name: &str, why: &str) {
        let remedy = format!(
            "Correct the rows, then: ALTER TABLE {} VALIDATE CONSTRAINT {}",
            step.quoted(&step.table.name),
            names::always_quoted(name)
        );
        let what = format!("constraint {name} is NOT VALID: {why}");
        self.report(step, &what, Some(remedy));
    }
}
