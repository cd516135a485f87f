//! Searches inverted indexes for the rows that may satisfy a query. Such an index lists a row under each of
//! its *terms*: byte strings, such as one for each element of an array. A span of a b-tree counts as a term too.
//!
//! There are no statistics about terms, so a search reads only a limited number of entries for each. A term
//! with more counts as present in every row. If that leaves no restriction, the search starts again with a
//! higher limit. Its cost is thus proportional to the entries of the rarest terms.
//!
//! Invariant: a row is left out only because of spans that were read to their end. A write that makes it match
//! adds an entry to one of those, which a serializable transaction validates.

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::{interrupt, memory_limit, scheduling};
use pontoon_catalog::table::key::{PRIMARY, prefix, row_key_of_entry};
use pontoon_kv::{Key, ScanOptions, Span, Txn};
use pontoon_types::terms::TermQuery;

/// Maximum number of row keys that a search holds.
const ROWS_MAX: usize = 1 << 19;
/// The entries to read for one term in each attempt.
const ENTRY_LIMITS: [usize; 4] = [1 << 10, 1 << 13, 1 << 16, ROWS_MAX];
/// With at most this many candidate rows, reading them is cheaper than searching for further terms.
const FEW_ROWS: usize = 32;

/// The keys of the rows that entries in a span point to, sorted and distinct; `None` if there are more than
/// `entries_max` entries.
pub(crate) async fn rows_in(txn: &Txn, storage: u32, span: Span, entries_max: usize) -> Found {
    let options = ScanOptions {
        limit: (entries_max as u64).checked_add(1),
        ..ScanOptions::default()
    };
    let primary = prefix(storage, PRIMARY);
    let (mut scan, mut rows) = (txn.scan(span, options), Vec::new());
    while let Some(batch) = scan.next_batch().await? {
        interrupt::check()?;
        scheduling::yield_if_long().await;
        if rows.len() + batch.len() > entries_max {
            return Ok(None);
        }
        for (key, value) in batch.iter() {
            let suffix = key.strip_prefix(&*primary).unwrap_or(value);
            memory_limit::push(&mut rows, row_key_of_entry(storage, suffix), suffix.len())?;
        }
    }
    rows.sort_unstable();
    rows.dedup();
    Ok(Some(rows))
}

/// Sorted row keys; `None` stands for all rows.
type Found = Result<Option<Vec<Key>>, SqlError>;

/// The candidate rows for `query`, reading at most `entries_max` entries per term.
fn attempt<'a>(
    txn: &'a Txn,
    storage: u32,
    query: &'a TermQuery<Span>,
    entries_max: usize,
) -> BoxFuture<'a, Found> {
    let (wanted, parts) = match query {
        TermQuery::Leaf(span) => return rows_in(txn, storage, span.clone(), entries_max).boxed(),
        TermQuery::AtLeast(wanted, parts) => (*wanted, parts),
    };
    let counting = async move {
        // For each row, the parts that hold for it; and the parts that count as holding for every row.
        let (mut counts, mut unknown) = (BTreeMap::<Key, usize>::new(), 0);
        for (part, unread) in parts.iter().zip((0..parts.len()).rev()) {
            interrupt::check()?;
            if unknown >= wanted || counts.len() > ROWS_MAX {
                return Ok(None);
            }
            match attempt(txn, storage, part, entries_max).await? {
                Some(rows) if counts.is_empty() => {
                    counts = rows.into_iter().map(|row| (row, 1)).collect()
                }
                // No further row can reach the count.
                Some(rows) if wanted > 1 + unknown + unread => {
                    counts.iter_mut().for_each(|(row, count)| {
                        *count += usize::from(rows.binary_search(row).is_ok())
                    })
                }
                Some(rows) => rows
                    .into_iter()
                    .for_each(|row| *counts.entry(row).or_default() += 1),
                None => unknown += 1,
            }
            if wanted > unknown + unread {
                counts.retain(|_, count| *count + unknown + unread >= wanted);
                if counts.len() <= FEW_ROWS {
                    break;
                }
            }
        }
        Ok((unknown < wanted).then(|| counts.into_keys().collect()))
    };
    crate::rows::Deep::new(counting).boxed()
}

/// The keys of the rows that may satisfy `query`; `None` if the whole table has to be read.
pub(crate) async fn candidates(txn: &Txn, storage: u32, query: &TermQuery<Span>) -> Found {
    for entries_max in ENTRY_LIMITS {
        if let Some(rows) = attempt(txn, storage, query, entries_max).await? {
            return Ok(Some(rows));
        }
    }
    Ok(None)
}
