//! TRUNCATE: the table gets a new storage id (key prefix), and the old keys are deleted after the commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{Relation, SequenceDesc, TableDesc};
use pontoon_catalog::relations::temporary::storage_id;
use pontoon_engine::catalog_view::valid_at;
use pontoon_engine::sequences::Position;
use pontoon_exec::write::{fire_truncate_triggers, record_truncate};
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_parse::statement::Truncate;

use crate::alteration::alter::not_a_table;
use crate::execute::Ddl;
use crate::hierarchy::inherit::wrong_type;

impl Ddl {
    /// Returns the tables that have TRUNCATE triggers.
    pub(crate) async fn truncate(
        &mut self,
        truncate: &Truncate,
    ) -> Result<Vec<Arc<TableDesc>>, SqlError> {
        let mut tables = Vec::with_capacity(truncate.tables.len());
        for (name, only) in &truncate.tables {
            let found = self.find(name)?;
            if let Some(table @ Relation::Table(_)) = found.clone() {
                self.rights().check(&table.into(), Privileges::TRUNCATE)?;
            }
            match found {
                Some(Relation::Table(table)) if *only && table.is_partitioned() => {
                    return Err(wrong_type("cannot truncate only a partitioned table").with_hint(
                        "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.",
                    ));
                }
                Some(Relation::Table(table)) if !table.is_materialized() => match only {
                    true => tables.push(table),
                    false => tables.extend(self.with_descendants(table.oid)?),
                },
                Some(other) => return Err(not_a_table(&other)),
                None => {
                    let error = self.missing("relation", name);
                    debug_assert!(error.state != SqlState::SUCCESSFUL_COMPLETION);
                    return Err(error);
                }
            }
        }
        let mut seen = BTreeSet::new();
        tables.retain(|table| seen.insert(table.oid));
        let named = tables.len();
        self.add_referencing_tables(&mut tables, truncate.cascade)?;
        for table in tables.iter().skip(named) {
            self.rights().check(
                &Securable::Relation(Arc::clone(table)),
                Privileges::TRUNCATE,
            )?;
        }
        let triggered = Vec::from_iter(
            tables
                .iter()
                .filter(|own| own.triggers_on(TriggerEvent::Truncate).next().is_some())
                .cloned(),
        );
        if !triggered.is_empty() {
            self.runner
                .shared
                .notice_all(&std::mem::take(&mut self.notices));
            let cx = self
                .runner
                .context(&Arc::new(self.catalog().clone()), Arc::default());
            fire_truncate_triggers(&triggered, TriggerTiming::Before, &cx)?;
        }
        let catalog = self.change.snapshot_so_far();
        let (txn, cx) = (
            &self.runner.txn,
            self.runner.context(&catalog, Arc::default()),
        );
        let keeps_catalog = txn.options().isolation != pontoon_kv::IsolationLevel::ReadCommitted;
        txn.require_unchanged(
            &catalog.recording_fences(keeps_catalog),
            valid_at(txn, &catalog),
        );
        record_truncate(&tables, (truncate.cascade, truncate.restart_identity), &cx)?;
        for table in tables {
            self.check_nothing_deferred(&table, "TRUNCATE")?;
            let mut new = TableDesc::clone(&table);
            new.storage = storage_id(new.schema, self.new_oid().await?);
            // `missing` is the value for rows older than the column, and no such row remains.
            for column in &mut new.columns {
                column.missing = None;
            }
            self.change.truncated.insert(new.oid);
            self.change.put_table(new)?;
            self.change.drop_storage(table.storage)?;
            if truncate.restart_identity {
                for sequence in self.owned_sequences(table.oid) {
                    self.rights()
                        .check_owner(&Securable::Sequence(Arc::clone(&sequence)))?;
                    let position = Position {
                        last: sequence.start,
                        called: false,
                    };
                    self.replace_counter(SequenceDesc::clone(&sequence), position)
                        .await?;
                }
            }
        }
        Ok(triggered)
    }

    /// Adds the tables whose foreign keys reference `tables`, transitively. Without `cascade`, fails if there
    /// is one to add for an enforced key.
    fn add_referencing_tables(
        &mut self,
        tables: &mut Vec<Arc<TableDesc>>,
        cascade: bool,
    ) -> Result<(), SqlError> {
        let mut next = 0;
        while let Some(parent) = tables.get(next).map(Arc::clone) {
            next += 1;
            let references = (self.catalog().references_to_rows(&parent))
                .filter(|(_, key)| cascade || !key.is_unenforced);
            for oid in &Vec::from_iter(references.map(|(child, _)| child.oid)) {
                if tables.iter().any(|table| table.oid == *oid) {
                    continue;
                }
                let child = self.table_now(*oid)?;
                let name = &child.name;
                if !cascade {
                    let message = "cannot truncate a table referenced in a foreign key constraint";
                    let hint = format!(
                        "Truncate table \"{name}\" at the same time, or use TRUNCATE ... CASCADE."
                    );
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(format!("Table \"{name}\" references \"{}\".", parent.name))
                        .with_hint(hint));
                }
                let message = format!("truncate cascades to table \"{name}\"");
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                tables.push(child);
            }
        }
        Ok(())
    }
}
