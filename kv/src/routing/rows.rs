//! [`ScannedRows`]: the rows of a part of a span, from this node's store or from a page that another node
//! has sent.

use bytes::Bytes;

use crate::error::Error;
use crate::keys::Span;
use crate::mvcc::VersionScan;
use crate::requests::RowPage;

/// Rows in the order of a scan.
pub(crate) enum ScannedRows {
    /// Read lazily from the local store.
    Store(VersionScan),
    /// Received in a response.
    Page {
        /// The remaining rows.
        rows: std::vec::IntoIter<(Bytes, Bytes)>,
        /// A scanned key has a version above the read timestamp.
        saw_newer_version: bool,
    },
}

impl ScannedRows {
    /// The rows of the first page of `span`, and the part of `span` that they cover.
    pub(crate) fn of_page(page: RowPage, span: Span, reverse: bool) -> (Self, Span) {
        let span = page.covered(span, reverse);
        let rows = Self::Page {
            rows: page.rows.into_iter(),
            saw_newer_version: page.saw_newer_version,
        };
        (rows, span)
    }

    /// Whether a key scanned so far has a version above the read timestamp.
    pub(crate) fn saw_newer_version(&self) -> bool {
        match self {
            Self::Store(rows) => rows.saw_newer_version(),
            Self::Page {
                saw_newer_version, ..
            } => *saw_newer_version,
        }
    }

    /// The unconsumed rows received from another node.
    pub(crate) fn received(&self) -> Vec<(&[u8], &Bytes)> {
        match self {
            Self::Store(_) => Vec::new(),
            Self::Page { rows, .. } => {
                let rows = rows.as_slice().iter();
                rows.map(|(key, value)| (key.as_ref(), value)).collect()
            }
        }
    }

    /// Calls `visit` with each row until it returns false; returns whether there may be more.
    pub(crate) fn for_each(
        &mut self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<bool, Error> {
        match self {
            Self::Store(rows) => rows.for_each(visit),
            Self::Page { rows, .. } => {
                for (key, value) in rows.by_ref() {
                    if !visit(&key, &value) {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
        }
    }

    /// The next row.
    pub(crate) fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        match self {
            Self::Store(rows) => rows.next(),
            Self::Page { rows, .. } => Ok(rows.next()),
        }
    }
}
