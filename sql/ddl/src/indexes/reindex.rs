//! REINDEX: builds an index again under a new id, and has the old entries deleted after the commit. The index
//! that stores a table's rows has no entries to rebuild.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{IndexDesc, Relation, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::table::key::is_primary;
use pontoon_parse::ddl::index::{Reindex, ReindexScope};
use pontoon_types::Oid;

use crate::execute::Ddl;

impl Ddl {
    pub(crate) async fn reindex(&mut self, reindex: &Reindex) -> Result<(), SqlError> {
        self.rebuild_indexes(self.indexes_in_scope(reindex)?, reindex.is_verbose)
            .await
    }

    pub(crate) async fn rebuild_indexes(
        &mut self,
        indexes: Vec<Oid>,
        is_verbose: bool,
    ) -> Result<(), SqlError> {
        for oid in indexes {
            let Some(Relation::Index(table, old)) = self.catalog().relation(oid) else {
                continue;
            };
            self.check_nothing_deferred(&table, "REINDEX")?;
            if !is_primary(&old) {
                let mut new = TableDesc::clone(&table);
                let index = IndexDesc {
                    id: new.take_index_id(),
                    is_building: false,
                    ..IndexDesc::clone(&old)
                };
                self.backfill(&table, &index).await?;
                new.replace_index(index);
                self.change.put_table(new)?;
                self.change.drop_index_storage(table.storage, old.id)?;
            }
            if is_verbose {
                self.notice(
                    SqlState::SUCCESSFUL_COMPLETION,
                    format!("index \"{}\" was reindexed", old.name),
                );
            }
        }
        Ok(())
    }

    fn indexes_in_scope(
        &self,
        Reindex { scope, name, .. }: &Reindex,
    ) -> Result<Vec<Oid>, SqlError> {
        let (text, all) = (
            names::parts(name).join("."),
            self.catalog().tables.values().cloned(),
        );
        let tables: Vec<Arc<TableDesc>> = match scope {
            ReindexScope::Index => {
                return match self
                    .find(name)?
                    .ok_or_else(|| self.missing("relation", name))?
                {
                    Relation::Index(table, index) => {
                        let tables = self.with_descendants(table.oid)?;
                        let own = |table| self.catalog().index_in_partition(table, index.oid);
                        Ok(tables
                            .iter()
                            .map(Arc::as_ref)
                            .filter_map(own)
                            .map(|own| own.oid)
                            .collect())
                    }
                    other => Err(SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        format!("\"{}\" is not an index", other.name()),
                    )),
                };
            }
            ReindexScope::Table => match self.table(name)? {
                table if table.is_partitioned() => self.with_descendants(table.oid)?,
                table => vec![table],
            },
            ReindexScope::Schema => {
                let schema = self.schema(&text)?.oid;
                all.filter(|table| table.schema == schema).collect()
            }
            _ if text != self.catalog().database_name() => {
                let message = "can only reindex the currently open database";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            ReindexScope::Database => all.collect(),
            // The system catalogs are computed, and have no indexes.
            ReindexScope::System => Vec::new(),
        };
        Ok(tables
            .iter()
            .flat_map(|table| &table.indexes)
            .map(|index| index.oid)
            .collect())
    }
}
