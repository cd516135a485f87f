//! Builds the indexes of staged tables.
//!
//! An expression may call a function that reads tables. So the indexes are built in *waves*, and the catalog of a
//! wave shows only those that earlier waves have built.
//!
//! Invariant: no build reads an index that lacks entries.
//!
//! An index that a row violates, or whose expression fails, stays empty and invalid, as after a salvage.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, TableDesc};
use pontoon_catalog::store::uncommitted::unique_version;
use pontoon_catalog::table::key;
use pontoon_catalog::types::function::functions_in;
use pontoon_ddl::salvage::{described, is_violation};
use pontoon_engine::analyze::holds_rows;
use serde::{Deserialize, Serialize};

use super::staging::Staging;

const BUILT_NOTES: &[u8] = b"index/";
const INVALID_NOTES: &[u8] = b"invalid/";

/// The staged storage id of a table, and the id of one of its indexes.
type IndexKey = (u32, u32);

/// An index that could not be built.
#[derive(Serialize, Deserialize)]
struct InvalidIndex {
    key: IndexKey,
    notice: String,
}

#[derive(Clone, Copy, PartialEq)]
enum Wave {
    Columns,
    BuiltInExpressions,
    UserFunctions,
}

impl Wave {
    const ALL: [Self; 3] = [Self::Columns, Self::BuiltInExpressions, Self::UserFunctions];

    fn of(index: &IndexDesc) -> Self {
        if index
            .all_sql()
            .any(|sql| !functions_in(&sql.text).is_empty())
        {
            Self::UserFunctions
        } else if index.is_partial_or_has_expressions() {
            Self::BuiltInExpressions
        } else {
            Self::Columns
        }
    }
}

/// Whether an error lies in the rows or in a definition, so that no repetition of the restore would avoid it.
pub(super) fn is_fault_of_definition(error: &SqlError) -> bool {
    is_violation(error) && (error.state != SqlState::DATA_CORRUPTED || error.is_raised())
}

/// The indexes that have entries of their own, each with its table.
fn secondary_indexes(catalog: &CatalogSnapshot) -> Vec<(&Arc<TableDesc>, &Arc<IndexDesc>)> {
    let tables = catalog.tables.values().filter(|table| holds_rows(table));
    let all = tables.flat_map(|table| table.indexes.iter().map(move |index| (table, index)));
    all.filter(|(_, index)| !key::is_primary(index)).collect()
}

/// The catalog in which only the `built` indexes are valid.
fn with_only(catalog: &CatalogSnapshot, built: &BTreeSet<IndexKey>) -> Arc<CatalogSnapshot> {
    let mut changed = BTreeMap::new();
    for (table, index) in secondary_indexes(catalog) {
        if !built.contains(&(table.storage, index.id)) {
            let table = changed
                .entry(table.oid)
                .or_insert_with(|| TableDesc::clone(table));
            table.replace_index(IndexDesc {
                is_building: true,
                ..IndexDesc::clone(index)
            });
        }
    }
    let mut copy = catalog.clone();
    copy.version = unique_version();
    for table in changed.into_values() {
        copy.add_table(Arc::new(table));
    }
    Arc::new(copy)
}

impl Staging<'_> {
    async fn built_indexes(&self) -> Result<BTreeSet<IndexKey>, SqlError> {
        Ok(BTreeSet::from_iter(self.job.notes(BUILT_NOTES).await?))
    }

    /// Builds the indexes of staged catalogs. Returns the catalogs to publish, and a notice for each invalid index.
    pub(super) async fn build_indexes(
        &self,
        catalogs: &[Arc<CatalogSnapshot>],
    ) -> Result<(Vec<Arc<CatalogSnapshot>>, Vec<String>), SqlError> {
        let rows = BTreeMap::from_iter(self.backup.manifest.tables.iter().filter_map(|table| {
            let rows: u64 = table.files.iter().map(|file| file.rows).sum();
            Some((self.map.staged_storage(table.storage)?, rows))
        }));
        let invalid = self.job.notes::<InvalidIndex>(INVALID_NOTES).await?;
        let invalid = BTreeSet::from_iter(invalid.iter().map(|index| index.key));
        let mut built = self.built_indexes().await?;
        let count = catalogs
            .iter()
            .map(|catalog| secondary_indexes(catalog).len());
        let missing = count
            .sum::<usize>()
            .saturating_sub(built.len() + invalid.len());
        self.begin_step("building indexes", missing as u64);
        for wave in Wave::ALL {
            let mut builds = Vec::new();
            for catalog in catalogs {
                let visible = with_only(catalog, &built);
                for (table, index) in secondary_indexes(catalog) {
                    let key = (table.storage, index.id);
                    if Wave::of(index) == wave && !built.contains(&key) && !invalid.contains(&key) {
                        let (table, index) = (Arc::clone(table), Arc::clone(index));
                        let size = Reverse(rows.get(&table.storage));
                        builds.push((
                            size,
                            self.build_index(Arc::clone(&visible), table, index).boxed(),
                        ));
                    }
                }
            }
            // The longest builds begin first, so that the others run beside them.
            builds.sort_by_key(|(size, _)| *size);
            let builds = Vec::from_iter(builds.into_iter().map(|(_, build)| build));
            self.in_parallel(builds).await?;
            built = self.built_indexes().await?;
        }
        let invalid = self.job.notes::<InvalidIndex>(INVALID_NOTES).await?;
        let catalogs = catalogs.iter().map(|catalog| with_only(catalog, &built));
        let notices = invalid.into_iter().map(|index| index.notice);
        Ok((catalogs.collect(), notices.collect()))
    }

    async fn build_index(
        &self,
        catalog: Arc<CatalogSnapshot>,
        table: Arc<TableDesc>,
        index: Arc<IndexDesc>,
    ) -> Result<(), SqlError> {
        let (txn, key) = (self.job.begin().await?, (table.storage, index.id));
        let note = |prefix| [prefix, &key.0.to_be_bytes()[..], &key.1.to_be_bytes()].concat();
        let database = catalog.databases.0.get(&catalog.database);
        let subject = format!(
            "index \"{}.{}\" of database \"{}\"",
            table.schema_name,
            index.name,
            database.map_or("", |database| &database.name)
        );
        self.job.put_note(&txn, &note(BUILT_NOTES), &key)?;
        // No other transaction writes staged rows.
        let runner = self.job.runner(catalog.database, txn.unvalidated())?;
        let is_skipped =
            self.work.skips_function_indexes && Wave::of(&index) == Wave::UserFunctions;
        let building = async move {
            if is_skipped {
                return Ok(Some("it calls a user's function".to_owned()));
            }
            let cx = runner.context(&catalog, Arc::from([]));
            let filling = pontoon_exec::backfill_index(&table, &index, &cx);
            match runner.interrupts.run(filling).await {
                Ok(()) => Ok(txn.commit().await.map(|_| None)?),
                Err(error) if is_fault_of_definition(&error) => Ok(Some(described(&error))),
                Err(error) => Err(error),
            }
        };
        if let Some(why) = self.job.engine.on_long_thread(building).await? {
            let notice = format!("{subject} is invalid until a REINDEX succeeds: {why}");
            let invalid = InvalidIndex { key, notice };
            self.job.save_note(&note(INVALID_NOTES), &invalid).await?;
        }
        self.job.report(|progress| progress.done += 1);
        Ok(())
    }
}
