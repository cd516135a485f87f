//! Keeps a statement bound for as long as the catalog, the search path and the applicable policies stay the same.

use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_bind::rights::policy::PolicyScope;
use pontoon_bind::routines::variable::Variables;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_parse::Statement;

use super::dependencies::Dependencies;
use super::run::{BoundExecutable, Runner};

struct CachedBinding {
    /// Versions of the shared catalog and of the session's temporary objects.
    versions: (u64, u64),
    search_path: Arc<[String]>,
    is_read_committed: bool,
    bound: BoundExecutable,
}

/// The latest bound form of one statement.
#[derive(Default)]
pub struct BindCache(Mutex<Option<CachedBinding>>);

impl BindCache {
    /// Whether the statement contains a potentially slow function call.
    pub fn is_long(&self) -> bool {
        self.0
            .lock()
            .as_ref()
            .is_some_and(|cached| cached.bound.is_long)
    }

    /// What the statement used when it was last bound.
    pub fn dependencies(&self) -> Option<Arc<Dependencies>> {
        let cached = self.0.lock();
        cached
            .as_ref()
            .map(|cached| Arc::clone(&cached.bound.dependencies))
    }

    /// The cached form if it is valid, and else the result of `bind`.
    pub fn get_or_bind(
        &self,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
        bind: impl FnOnce() -> Result<BoundExecutable, SqlError>,
    ) -> Result<BoundExecutable, SqlError> {
        let (mut cache, path) = (self.0.lock(), &runner.values.search_path);
        if let Some(cached) = cache.as_ref()
            && cached.versions == catalog.versions()
            && cached.is_read_committed == runner.is_read_committed()
            && (Arc::ptr_eq(&cached.search_path, path) || cached.search_path == *path)
            && cached
                .bound
                .policy_scope
                .is_none_or(|scope| scope == PolicyScope::of(catalog, &*runner.eval(catalog)))
        {
            return Ok(cached.bound.clone());
        }
        let bound = bind()?;
        *cache = Some(CachedBinding {
            versions: catalog.versions(),
            search_path: Arc::clone(path),
            is_read_committed: runner.is_read_committed(),
            bound: bound.clone(),
        });
        Ok(bound)
    }
}

/// The bound form of a statement of a function, for one set of types of its variables.
pub struct EmbeddedBinding {
    pub variables: Arc<Variables>,
    cache: BindCache,
}

impl EmbeddedBinding {
    pub fn new(variables: Variables) -> Self {
        Self {
            variables: Arc::new(variables),
            cache: BindCache::default(),
        }
    }

    pub fn bound(
        &self,
        statement: &Statement,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
    ) -> Result<BoundExecutable, SqlError> {
        self.cache.get_or_bind(runner, catalog, || {
            let variables = Some(Arc::clone(&self.variables));
            Runner {
                variables,
                ..runner.clone()
            }
            .bind(catalog, statement, &[])
        })
    }
}
