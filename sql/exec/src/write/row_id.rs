//! Ids of rows that have no primary key, drawn from the timestamp oracle.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::TableDesc;
use pontoon_kv::{AllocatedRowIds, Txn};
use pontoon_types::Datum;

/// Set in every id, so that new rows sort after those with the wall-clock ids of earlier releases. Those ids
/// hold milliseconds since 2020 in bits 22 to 62, so this bit is clear in them until 2054.
const ORACLE_ID_BIT: u64 = 1 << 62;

/// Ids for new rows of a table: unique in the cluster and increasing in insertion order.
pub(super) struct RowIds {
    /// The position of the hidden row id column, if the table has one.
    position: Option<usize>,
    numbers: AllocatedRowIds,
}

impl RowIds {
    /// Allocates ids for `rows` rows; none if the table has no row id column.
    pub(super) async fn take(table: &TableDesc, rows: usize, txn: &Txn) -> Result<Self, SqlError> {
        let position = table.row_id();
        let rows = position.map_or(0, |_| rows);
        let rows = u32::try_from(rows)
            .map_err(|_| SqlError::internal("too many rows are inserted at once"))?;
        let numbers = txn.allocate_row_ids(rows).await?;
        Ok(Self { position, numbers })
    }

    /// Gives the next id to a row, if its table has ids.
    pub(super) fn assign(&mut self, row: &mut [Datum]) -> Result<(), SqlError> {
        let Some(place) = self.position.and_then(|position| row.get_mut(position)) else {
            return Ok(());
        };
        let number = self.numbers.next().filter(|number| *number < ORACLE_ID_BIT);
        let id = number.and_then(|number| i64::try_from(ORACLE_ID_BIT | number).ok());
        *place = Datum::Int8(id.ok_or_else(|| SqlError::internal("a row has no id"))?);
        Ok(())
    }
}
