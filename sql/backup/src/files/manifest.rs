//! [`Manifest`]: the list of a full backup's files, as JSON. A full backup without one is unfinished.

use pontoon_base::error::SqlError;
use pontoon_catalog::store::image::CatalogImage;
use pontoon_kv::{Timestamp, WrittenVersion};
use serde::{Deserialize, Serialize};

use super::target::{StoredFile, Target, check_format, damaged};
use super::versions;
use crate::scope::Scope;

/// A file with rows of a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RowsFile {
    pub(crate) file: StoredFile,
    pub(crate) rows: u64,
}

/// The rows of a table.
#[derive(Serialize, Deserialize)]
pub(crate) struct TableFiles {
    pub(crate) database: String,
    pub(crate) table: String,
    pub(crate) storage: u32,
    pub(crate) files: Vec<RowsFile>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    /// The release that has written it.
    pub(crate) release: String,
    pub(crate) at: Timestamp,
    pub(crate) scope: Scope,
    /// The scope, for people.
    pub(crate) contents: String,
    /// The rows of the catalog and the counters of sequences.
    pub(crate) catalog: StoredFile,
    /// The schema as SQL. A restore does not read it.
    pub(crate) scripts: Vec<StoredFile>,
    pub(crate) tables: Vec<TableFiles>,
}

impl Manifest {
    pub(crate) async fn read(target: &Target, path: &str) -> Result<Self, SqlError> {
        let json: serde_json::Value =
            serde_json::from_slice(&target.get(path).await?).map_err(|e| damaged(path, e))?;
        let format = json.get("format").and_then(serde_json::Value::as_u64);
        check_format(
            format
                .and_then(|own| own.try_into().ok())
                .unwrap_or(u32::MAX),
        )?;
        Self::deserialize(json).map_err(|error| damaged(path, error))
    }

    pub(crate) fn rows_files(&self) -> impl Iterator<Item = &RowsFile> {
        self.tables.iter().flat_map(|table| &table.files)
    }

    /// All files but the manifest.
    pub(crate) fn files(&self) -> impl Iterator<Item = &StoredFile> {
        let rows = self.rows_files().map(|own| &own.file);
        self.scripts.iter().chain([&self.catalog]).chain(rows)
    }

    /// The catalog, and the counters of sequences.
    pub(crate) async fn read_catalog(
        &self,
        target: &Target,
    ) -> Result<(CatalogImage, Vec<WrittenVersion>), SqlError> {
        let (mut image, mut counters) = (CatalogImage::default(), Vec::new());
        for row in versions::read(target, &self.catalog.path).await? {
            match CatalogImage::span().contains(&row.key) {
                true => image.set(row.key, row.value),
                false => counters.push(row),
            }
        }
        Ok((image, counters))
    }
}
