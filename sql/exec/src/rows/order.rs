//! Sorting and grouping by memcomparable keys: PostgreSQL's order and equality as order and
//! equality of bytes.

use pontoon_base::error::SqlError;
use pontoon_base::{interrupt, memory_limit};
use pontoon_bind::tree::{Column, Expr, SortKey};
use pontoon_catalog::table::key::append_secondary;

use pontoon_types::{Datum, Oid};

use super::Values;
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries};

/// Appends a value to a key under which equal values (NULLs too) are equal.
pub fn append_group_key(value: &Datum, oid: Oid, to: &mut Vec<u8>) {
    append_secondary(value, oid, false, false, to);
}

/// Appends a value to a key in the order of a sort key.
fn append_ordered(value: &Datum, key: &SortKey, to: &mut Vec<u8>) {
    append_secondary(
        value,
        key.expr.ty().oid,
        key.descending,
        key.nulls_first,
        to,
    );
}

/// Sorts rows by key, stably.
///
/// # Errors
/// The statement is interrupted.
pub fn sort_rows(keyed: &mut [(Vec<u8>, Values)]) -> Result<(), SqlError> {
    interrupt::sort_by(keyed, |(a, _), (b, _)| a.cmp(b))
}

impl Executor {
    /// Pairs each row with its encoded sort key.
    pub(super) async fn keyed(
        &self,
        rows: Vec<Values>,
        columns: &[Column],
        keys: &[SortKey],
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<(Vec<u8>, Values)>, SqlError> {
        let slots = Slots::new(columns);
        let subqueries = Subqueries::of(keys.iter().map(|k| &k.expr));
        let mut keyed = Vec::with_capacity(rows.len());
        for (n, row) in rows.into_iter().enumerate() {
            self.check_interrupt(n)?;
            let env = Env::new(&slots, &row, outer);
            let results = if subqueries.is_empty() {
                Vec::new()
            } else {
                subqueries.run(self, &env).await?
            };
            let env = env.with(&results);
            let mut bytes = Vec::with_capacity(keys.len() * 10);
            for key in keys {
                append_ordered(&self.eval(&key.expr, &env)?, key, &mut bytes);
            }
            memory_limit::track_allocation(bytes.len())?;
            memory_limit::push(&mut keyed, (bytes, row), keys.len() * 10)?;
        }
        Ok(keyed)
    }

    pub(super) async fn sort(
        &self,
        rows: Vec<Values>,
        columns: &[Column],
        keys: &[SortKey],
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let mut keyed = self.keyed(rows, columns, keys, outer).await?;
        sort_rows(&mut keyed)?;
        Ok(keyed.into_iter().map(|(_, row)| row).collect())
    }

    /// The group key of some expressions on one row, whose subqueries have been run.
    pub(super) fn key_of(&self, exprs: &[Expr], env: &Env<'_>) -> Result<Vec<u8>, SqlError> {
        let mut key = Vec::with_capacity(exprs.len() * 10);
        for expr in exprs {
            append_group_key(&self.eval(expr, env)?, expr.ty().oid, &mut key);
        }
        memory_limit::track_allocation(key.len())?;
        Ok(key)
    }
}
