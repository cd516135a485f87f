//! [`RecentStatements`]: keeps the statements that a client sends again and again without preparing them, so that
//! they are parsed, bound and planned once.
//!
//! Invariant: a kept binding equals a new one. It is used with the same catalog, settings and parameter types, and is
//! not kept if the binder has used anything else, such as the clock for `'now'::timestamptz`.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::values::SettingValues;
use pontoon_engine::run::{BoundExecutable, Runner};
use pontoon_parse::{self as parse, Parsed};
use pontoon_types::Oid;

use super::prepared::is_query_or_dml;

/// A text is kept if it recurs among this many others. At most as many are kept.
const STATEMENTS_MAX: usize = 64;
/// Limits on the bytes of one kept text, and of all.
const TEXT_BYTES_MAX: usize = 8 << 10;
const TOTAL_BYTES_MAX: usize = 32 << 10;

struct KeptBinding {
    catalog: Weak<CatalogSnapshot>,
    settings: Arc<SettingValues>,
    declared: Vec<Oid>,
    is_read_committed: bool,
    bound: BoundExecutable,
}

/// A query string with one query or write.
pub(crate) struct RecentStatement {
    text: Box<str>,
    pub(in crate::session) parsed: Arc<Parsed>,
    binding: Mutex<Option<KeptBinding>>,
}

impl RecentStatement {
    /// [`Runner::bind`] of this statement.
    pub(in crate::session) fn bound(
        &self,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
        declared: &[Oid],
    ) -> Result<BoundExecutable, SqlError> {
        let mut binding = self.binding.lock();
        if let Some(kept) = &*binding
            && kept.catalog.as_ptr() == Arc::as_ptr(catalog)
            && kept.declared == declared
            && kept.is_read_committed == runner.is_read_committed()
            && kept.settings.is_same_as(&runner.values)
        {
            return Ok(kept.bound.clone());
        }
        runner.shared.was_consulted.store(false, Ordering::Relaxed);
        let bound = runner.bind(catalog, &self.parsed.statement, declared)?;
        // A slow call is folded only on the pool, where the caller binds the statement again.
        let is_final = !(bound.is_long && scheduling::is_on_session_thread());
        *binding = (is_final && !runner.shared.was_consulted.load(Ordering::Relaxed)).then(|| {
            KeptBinding {
                catalog: Arc::downgrade(catalog),
                settings: Arc::clone(&runner.values),
                declared: declared.to_vec(),
                is_read_committed: runner.is_read_committed(),
                bound: bound.clone(),
            }
        });
        Ok(bound)
    }
}

/// Those of one session.
#[derive(Default)]
pub(in crate::session) struct RecentStatements {
    /// The hashes of the last texts that were not kept.
    seen: VecDeque<u64>,
    /// The last used one first.
    kept: VecDeque<Arc<RecentStatement>>,
}

impl RecentStatements {
    /// Parses a query string.
    pub(in crate::session) fn split(&mut self, text: &str) -> Result<Vec<Arc<Parsed>>, SqlError> {
        if let Some(at) = self.kept.iter().position(|kept| *kept.text == *text)
            && let Some(kept) = self.kept.remove(at)
        {
            let parsed = Arc::clone(&kept.parsed);
            self.kept.push_front(kept);
            return Ok(vec![parsed]);
        }
        let all = Vec::from_iter(parse::split(text)?.into_iter().map(Arc::new));
        if let [parsed] = all.as_slice()
            && is_query_or_dml(&parsed.statement)
            && parsed.as_of.is_none()
            && text.len() <= TEXT_BYTES_MAX
            && self.recurs(text)
        {
            self.kept.truncate(STATEMENTS_MAX - 1);
            self.kept.push_front(Arc::new(RecentStatement {
                text: text.into(),
                parsed: Arc::clone(parsed),
                binding: Mutex::default(),
            }));
            let mut bytes = 0;
            self.kept.retain(|kept| {
                bytes += kept.text.len();
                bytes <= TOTAL_BYTES_MAX
            });
        }
        Ok(all)
    }

    fn recurs(&mut self, text: &str) -> bool {
        let mut hasher = DefaultHasher::new();
        hasher.write(text.as_bytes());
        let recurs = self.seen.contains(&hasher.finish());
        self.seen.truncate(STATEMENTS_MAX - 1);
        self.seen.push_front(hasher.finish());
        recurs
    }

    /// The kept form of a statement that [`Self::split`] has just returned.
    pub(in crate::session) fn of(&self, parsed: &Parsed) -> Option<Arc<RecentStatement>> {
        self.kept
            .front()
            .filter(|kept| std::ptr::eq(&*kept.parsed, parsed))
            .cloned()
    }
}
