//! TABLESAMPLE: a filter that keeps each row with a given probability. SYSTEM is the same as BERNOULLI, since
//! a table has no pages.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::Sample;
use pontoon_types::{Oid, PgType};

use super::from::BoundFromItem;
use crate::context::Binder;
use crate::expressions::coerce::Context;
use crate::position_of;
use crate::scope::names::{Clause, Level, Namespace};
use crate::tree::{Expr, Rel};

impl Binder<'_> {
    /// Applies TABLESAMPLE to a bound FROM item, which must be a stored table whose scan outputs its key
    /// columns. A hash of the seed and a row's key decides whether the row is kept.
    pub(crate) fn sampled(
        &mut self,
        (rel, ns): BoundFromItem,
        sample: &Sample,
        outer: &Level<'_>,
    ) -> Result<BoundFromItem, SqlError> {
        let table = ns.tables.first().filter(|table| table.table.is_some());
        let Some(key) = table.and_then(|table| table.lockable_keys.first()) else {
            let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        };
        let key = key
            .columns
            .iter()
            .map(|column| Expr::Column(column.id, column.ty));
        let key = Expr::Row(key.collect(), None);
        let level = Level::new(Namespace::default(), Some(outer));
        level.clause.set(Clause::Plain("functions in FROM"));
        let float = PgType::new(Oid::FLOAT8);
        let mut args = Vec::with_capacity(3);
        for argument in std::iter::once(&sample.percent).chain(&sample.seed) {
            let bound = self.expr(argument, &level)?;
            args.push(self.coerce(bound, float, Context::Assignment, position_of(argument))?);
        }
        if sample.seed.is_none() {
            args.push(self.internal_call("random", Vec::new(), float)?);
        }
        args.push(key);
        let predicate = self.internal_call("pontoon_sample", args, PgType::new(Oid::BOOL))?;
        Ok((
            Rel::Filter {
                input: Box::new(rel),
                predicate,
            },
            ns,
        ))
    }
}
