//! The objects of CREATE STATISTICS in a catalog.

use std::sync::Arc;

use pontoon_types::defined::composition::StatisticsDesc;
use pontoon_types::{FunctionDesc, Oid};

use crate::desc::{CatalogSnapshot, ColumnDesc};

impl CatalogSnapshot {
    pub fn statistics_of(
        &self,
        table: Oid,
    ) -> impl Iterator<Item = (&Arc<FunctionDesc>, &StatisticsDesc)> {
        let all = self.non_routines.values();
        all.filter_map(move |desc| {
            Some((desc, desc.as_statistics().filter(|own| own.table == table)?))
        })
    }

    /// The columns of an object, with their positions. `None` if one is gone: a drop beside CREATE STATISTICS leaves
    /// the object to the next schema change.
    pub fn sampled_columns(&self, object: &StatisticsDesc) -> Option<Vec<(usize, &ColumnDesc)>> {
        let table = self.tables.get(&object.table)?;
        let column = |attnum: &i16| table.live_columns().find(|(_, own)| own.attnum == *attnum);
        object.columns.iter().map(column).collect()
    }
}
