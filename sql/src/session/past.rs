//! Reads at a past timestamp: `AS OF SYSTEM TIME` and `SET TRANSACTION SNAPSHOT`.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::BindContext;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_engine::context::snapshot_named;
use pontoon_engine::run::{AS_OF_CLAUSE, Runner};
use pontoon_kv::oracle::Timeline;
use pontoon_kv::{IsolationLevel, Timestamp};
use pontoon_parse::statement::SchemaChange;
use pontoon_parse::{Parsed, Statement};
use pontoon_plan::eval::{self, NoRow};
use pontoon_types::datetime::arith::add_interval_tz;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};
use sqlparser::ast::Expr;

use super::state::Session;
use super::transaction::before_any_query;

/// Clock skew tolerance: a timestamp up to this far ahead of cluster time means now.
pub(super) const AHEAD_MAX_MS: u64 = 1_000;

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(
        "Specify a timestamp, as in '2026-01-31 12:00:00+00', or a relative time, as in '-10s' \
         or now() - interval '1 hour'.",
    )
}

/// Converts the value of an AS OF clause to a real time in milliseconds, and tells whether it is an interval. That
/// is added to `now_ms`.
pub(super) fn as_of_time(
    value: &Datum,
    now_ms: i64,
    cx: &dyn EvalContext,
) -> Result<(i64, bool), SqlError> {
    let mut is_relative = false;
    let mut now_plus = |span| {
        is_relative = true;
        add_interval_tz(now_ms.saturating_mul(1_000), span, cx.time_zone())
    };
    let micros = match value {
        Datum::Timestamptz(at) => *at,
        Datum::Timestamp(local) => cx.time_zone().to_utc(*local)?,
        Datum::Interval(span) => now_plus(*span)?,
        Datum::Text(text) => {
            let input = |oid| io::input(text, PgType::new(oid), cx).ok();
            match (input(Oid::TIMESTAMPTZ), input(Oid::INTERVAL)) {
                (Some(Datum::Timestamptz(at)), _) => at,
                (_, Some(Datum::Interval(span))) => now_plus(span)?,
                _ => return Err(invalid(format!("{AS_OF_CLAUSE}: invalid time \"{text}\""))),
            }
        }
        Datum::Null => return Err(invalid(format!("{AS_OF_CLAUSE} must not be null"))),
        _ => {
            return Err(invalid(format!(
                "{AS_OF_CLAUSE} must be a timestamp or an interval"
            )));
        }
    };
    Ok((micros.div_euclid(1_000).max(0), is_relative))
}

/// Converts the value of an AS OF clause to a timestamp up to `now`.
fn as_of_timestamp(
    value: &Datum,
    (now, timeline): (Timestamp, &Timeline),
    cx: &dyn EvalContext,
) -> Result<Timestamp, SqlError> {
    let at = match as_of_time(value, timeline.time_of(now), cx)? {
        (time_ms, true) => timeline.undisputed_timestamp_at(time_ms)?,
        (time_ms, false) => timeline.timestamp_at(time_ms, now)?,
    };
    if at.millis() > now.millis() + AHEAD_MAX_MS {
        return Err(invalid(format!("{AS_OF_CLAUSE} is in the future")));
    }
    Ok(at.min(now))
}

impl Session {
    /// SET TRANSACTION SNAPSHOT.
    pub(super) async fn set_snapshot(&mut self, name: &str) -> Result<(), SqlError> {
        self.require_block("SET TRANSACTION SNAPSHOT")?;
        let tx = self.transaction();
        if tx.has_begun() {
            return Err(before_any_query(
                "SET TRANSACTION SNAPSHOT must be called before any query",
            ));
        }
        if tx.modes.level() == IsolationLevel::ReadCommitted {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "a snapshot-importing transaction must have isolation level SERIALIZABLE or \
                 REPEATABLE READ",
            ));
        }
        let now = self.shared.engine.db.now().await?;
        let at = snapshot_named(name).filter(|at| *at <= now);
        let at = at.ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("invalid snapshot identifier: \"{name}\""),
            )
        })?;
        self.transaction().import_snapshot(at);
        Ok(())
    }

    /// Applies a statement's AS OF clause to the block it begins, to its implicit transaction, or to the
    /// source of CREATE TABLE AS and UNDROP. `types` are the types of `params`.
    pub(super) async fn apply_as_of(
        &mut self,
        parsed: &Parsed,
        params: &[Datum],
        types: &[Oid],
    ) -> Result<(), SqlError> {
        let Some(when) = &parsed.as_of else {
            return Ok(());
        };
        self.check_not_failed(&parsed.statement)?;
        if matches!(
            parsed.statement,
            Statement::Ddl(SchemaChange::CreateTableAs(_))
                | Statement::Ddl(SchemaChange::Undrop(_))
        ) {
            // The table is created at the current time, from historical data.
            let at = self.eval_as_of(when, params, types).await?;
            self.source_as_of = Some(at);
            return Ok(());
        }
        let reads = matches!(
            parsed.statement,
            Statement::Query(_) | Statement::Explain(_)
        );
        if reads && self.in_block() {
            return Err(SqlError::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                format!("{AS_OF_CLAUSE} of a query cannot be used in a transaction block"),
            )
            .with_hint("Begin the block with BEGIN AS OF SYSTEM TIME."));
        }
        let begun = self.transaction.as_ref().is_some_and(|tx| tx.has_begun());
        if begun {
            return Err(before_any_query(
                "AS OF SYSTEM TIME must come before any query",
            ));
        }
        let at = self.eval_as_of(when, params, types).await?;
        self.transaction().set_as_of(at);
        Ok(())
    }

    /// The runner and catalog that describe a query with an AS OF clause at Parse. `None` if its time is a
    /// parameter, or cannot be read: Execute then reports that.
    pub(super) async fn past_for_prepare(
        &mut self,
        when: &Expr,
    ) -> Option<(Runner, Arc<CatalogSnapshot>)> {
        if self.in_block() || when.to_string().contains('$') {
            return None;
        }
        let at = self.eval_as_of(when, &[], &[]).await.ok()?;
        let (runner, _) = self.catalog_for_lookup().await.ok()?;
        runner.as_of(at).await.ok()
    }

    /// Evaluates an AS OF expression to a timestamp.
    async fn eval_as_of(
        &mut self,
        when: &Expr,
        params: &[Datum],
        types: &[Oid],
    ) -> Result<Timestamp, SqlError> {
        // `catalog_for_lookup` does not begin the session's KV transaction, so its read timestamp can still be set.
        let (runner, catalog) = self.catalog_for_lookup().await?;
        let db = &self.shared.engine.db;
        let (now, timeline) = (db.now().await?, db.timeline().await?);
        let eval = runner.eval(&catalog);
        let cx = BindContext {
            catalog: &catalog,
            search_path: &runner.values.search_path,
            params: types,
            eval: eval.as_ref(),
            virtual_table: pontoon_engine::node::virtual_table,
        };
        let when = cx.bind(|binder| binder.standalone(when, None, AS_OF_CLAUSE))?;
        let value = eval::eval(&when, &NoRow, eval.as_ref(), params)?;
        as_of_timestamp(&value, (now, &timeline), eval.as_ref())
    }
}
