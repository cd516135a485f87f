//! The columns of an existing table, and the rules that relate a file's names to those of SQL.

use pontoon_client::Client;
use unicode_normalization::UnicodeNormalization;

use crate::files::column_type::{ColumnType, number, text};
use crate::files::error::FileError;

/// The server truncates a longer name.
pub(super) const NAME_BYTES_MAX: usize = 63;

/// A column of the table.
#[derive(Clone, Debug)]
pub(super) struct TableColumn {
    pub(super) name: String,
    pub(super) column_type: ColumnType,
    /// The server computes it, so COPY refuses it.
    pub(super) is_generated: bool,
}

/// The columns of the table with this quoted name; `None` if there is no such table. Needs no privilege on it.
pub(super) fn describe(
    client: &mut Client,
    table: &str,
) -> Result<Option<Vec<TableColumn>>, FileError> {
    let found = client.extended("SELECT pg_catalog.to_regclass($1)::oid", &[Some(table)])?;
    let oid: u32 = found.rows.first().map_or(0, |row| number(row, 0));
    if oid == 0 {
        return Ok(None);
    }
    let sql = format!(
        "SELECT attname, atttypid, atttypmod, attgenerated FROM pg_catalog.pg_attribute \
         WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
    );
    let rows = client.query(&sql)?.rows;
    let columns = rows.iter().map(|row| {
        Ok(TableColumn {
            name: text(row, 0).to_owned(),
            column_type: ColumnType::of(client, number(row, 1), number(row, 2))?,
            is_generated: !text(row, 3).is_empty(),
        })
    });
    columns.collect::<Result<_, _>>().map(Some)
}

/// A name that needs no quotes in most cases: `Unit Price (€)` gives `unit_price`. It may be empty.
pub(super) fn sql_name(name: &str) -> String {
    let lower = name.nfkc().collect::<String>().to_lowercase();
    let is_kept = |c: char| {
        c.is_alphanumeric() || c == '_' || unicode_normalization::char::is_combining_mark(c)
    };
    let words = lower.split(|c| !is_kept(c)).filter(|word| !word.is_empty());
    let mut name = Vec::from_iter(words).join("_");
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    name
}

/// Whether two names differ at most in case, spaces, punctuation and the form of their characters.
pub(super) fn are_alike(one: &str, other: &str) -> bool {
    name_key(one) == name_key(other)
}

/// The text that is equal for names that [`are_alike`].
pub(super) fn name_key(name: &str) -> String {
    match sql_name(name).replace('_', "") {
        key if key.is_empty() => name.trim().to_owned(),
        key => key,
    }
}
