//! Prepared statements: parsed once, bound once for each version of the catalog and search path, and under
//! row-level security for each role.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_base::error::{STALE_STATEMENT_ROUTINE, SqlError, SqlState};
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_engine::binding::BindCache;
use pontoon_engine::context::now_micros;
use pontoon_engine::dependencies::Dependencies;
use pontoon_engine::run::{BoundExecutable, Runner, output_of};
use pontoon_parse::statement::StatementClass;
use pontoon_parse::{Parsed, Statement};
use pontoon_types::Oid;
use pontoon_types::context::backend::ListedStatement;

use super::recent::RecentStatement;
use crate::session::state::Session;
use crate::session::utility::explain::is_generic;

/// A prepared statement.
pub(crate) struct Prepared {
    pub(crate) parsed: Arc<Parsed>,
    /// Types of the parameters.
    pub(crate) params: Vec<Oid>,
    /// The types that the client has declared, if one of them is user-defined. `params` has the base of a domain.
    declared: Vec<Oid>,
    /// Columns of the result.
    pub(crate) output: Option<Arc<[OutputColumn]>>,
    /// The statement inside DECLARE or EXPLAIN, which takes the parameters.
    pub(crate) inner: Option<Arc<Prepared>>,
    cache: BindCache,
    /// Shared with its row of `pg_prepared_statements`.
    executions: Arc<AtomicU64>,
}

/// Whether the binder handles this statement: a query or DML.
pub(crate) fn is_query_or_dml(statement: &Statement) -> bool {
    statement.class() == StatementClass::Bindable
}

/// The result columns. CALL returns a row only if it has some.
fn described(statement: &Statement, bound: &BoundExecutable) -> Option<Arc<[OutputColumn]>> {
    output_of(&bound.statement)
        .filter(|columns| !(columns.is_empty() && matches!(statement, Statement::Call(_))))
}

/// The statement inside DECLARE or EXPLAIN, if it may have parameters.
pub(crate) fn explained_or_declared_statement(parsed: &Parsed) -> Option<Parsed> {
    if !parsed.text.contains('$') {
        return None;
    }
    let statement = match &parsed.statement {
        Statement::Declare(declare) => Statement::CursorQuery(declare.query.clone()),
        Statement::Explain(explain) if is_generic(explain) => return None,
        Statement::Explain(explain) if is_query_or_dml(&explain.statement) => {
            explain.statement.clone()
        }
        _ => return None,
    };
    Some(Parsed {
        text: Arc::clone(&parsed.text),
        fingerprint: parsed.fingerprint,
        statement,
        as_of: parsed.as_of.clone(),
        offset: parsed.offset,
        notices: Vec::new(),
    })
}

impl Prepared {
    /// Prepares a utility statement; `output` describes its result columns.
    pub(crate) fn utility(
        parsed: Arc<Parsed>,
        output: Option<Arc<[OutputColumn]>>,
        inner: Option<Self>,
    ) -> Self {
        Self {
            parsed,
            params: inner
                .as_ref()
                .map_or_else(Vec::new, |inner| inner.params.clone()),
            output,
            inner: inner.map(Arc::new),
            declared: Vec::new(),
            cache: BindCache::default(),
            executions: Arc::default(),
        }
    }

    /// Prepares a query or DML by binding it. `declared` are the parameter types that the client specified.
    pub(crate) fn query_or_dml(
        parsed: Arc<Parsed>,
        recent: Option<&RecentStatement>,
        declared: &[Oid],
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
    ) -> Result<Self, SqlError> {
        let as_of = parsed.as_of.as_ref();
        let cache = BindCache::default();
        let bound = cache.get_or_bind(runner, catalog, || match recent {
            Some(recent) => recent.bound(runner, catalog, declared),
            None => runner.bind_as_of(catalog, &parsed.statement, as_of, declared),
        })?;
        let (output, params) = (described(&parsed.statement, &bound), bound.params.to_vec());
        let has_user_type = declared
            .iter()
            .any(|ty| ty.underlying_user_type().is_some());
        Ok(Self {
            parsed,
            params,
            declared: if has_user_type {
                declared.to_vec()
            } else {
                Vec::new()
            },
            output,
            inner: None,
            cache,
            executions: Arc::default(),
        })
    }

    /// The types of the parameters, with the domains that the client has declared.
    pub(crate) fn declared_params(&self) -> Vec<Oid> {
        let declared = |at: usize| {
            self.declared
                .get(at)
                .filter(|ty| ty.underlying_user_type().is_some())
        };
        self.params
            .iter()
            .enumerate()
            .map(|(at, base)| *declared(at).unwrap_or(base))
            .collect()
    }

    /// What it used when it was last bound.
    pub(crate) fn dependencies(&self) -> Option<Arc<Dependencies>> {
        self.cache.dependencies()
    }

    /// Whether it contains a potentially slow function call.
    pub(crate) fn is_long(&self) -> bool {
        self.cache.is_long()
    }

    /// The statement as it is bound under this catalog.
    pub(crate) fn bound(
        &self,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
    ) -> Result<BoundExecutable, SqlError> {
        self.executions.fetch_add(1, Ordering::Relaxed);
        self.cache
            .get_or_bind(runner, catalog, || self.bind_again(runner, catalog))
    }

    fn bind_again(
        &self,
        runner: &Runner,
        catalog: &Arc<CatalogSnapshot>,
    ) -> Result<BoundExecutable, SqlError> {
        let as_of = self.parsed.as_of.as_ref();
        let bound = runner.bind_as_of(
            catalog,
            &self.parsed.statement,
            as_of,
            &self.declared_params(),
        )?;
        let same = match (&self.output, described(&self.parsed.statement, &bound)) {
            (None, None) => true,
            (Some(a), Some(b)) => {
                a.len() == b.len() && a.iter().zip(b.iter()).all(|(a, b)| a.ty == b.ty)
            }
            _ => false,
        };
        if !same {
            let message = "cached plan must not change result type";
            let mut error = SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);
            error.0.routine = Some(STALE_STATEMENT_ROUTINE);
            return Err(error);
        }
        Ok(bound)
    }
}

impl Session {
    /// Adds a prepared statement. `sql` is the text of PREPARE, if that has made it.
    pub(in crate::session) fn put_statement(
        &mut self,
        name: &str,
        prepared: Prepared,
        sql: Option<Arc<str>>,
    ) {
        if !name.is_empty() {
            let listed = ListedStatement {
                name: name.to_owned(),
                is_from_sql: sql.is_some(),
                text: sql.unwrap_or_else(|| Arc::clone(&prepared.parsed.text)),
                created: now_micros(),
                parameters: prepared.declared_params(),
                executions: Arc::clone(&prepared.executions),
            };
            self.shared
                .listed_statements
                .lock()
                .insert(name.to_owned(), listed);
        }
        let (name, prepared) = (name.to_owned(), Arc::new(prepared));
        self.named.statements.lock().insert(name, prepared);
    }

    pub(in crate::session) fn remove_statement(&mut self, name: &str) -> Option<Arc<Prepared>> {
        let removed = self.named.statements.lock().remove(name)?;
        self.shared.listed_statements.lock().remove(name);
        Some(removed)
    }

    pub(in crate::session) fn clear_statements(&mut self) {
        self.shared.listed_statements.lock().clear();
        self.named.statements.lock().clear();
    }
}
