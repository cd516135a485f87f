//! min, max and any_value.

use std::cmp::Ordering;

use pontoon_base::error::SqlError;
use pontoon_types::TypeOps;
use pontoon_types::datum::Datum;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::order::compare::compare_as;
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext};

use super::State;

/// The least or greatest value so far. Of equal values, such as 1.50 and 1.5, the later one is kept, as in
/// PostgreSQL.
struct Extreme {
    value: Datum,
    ty: Oid,
    /// `Less` for min, `Greater` for max, `Equal` to keep the first value.
    wanted: Ordering,
}

impl AggregateState for Extreme {
    fn update(&mut self, args: &[Datum]) -> Result<(), SqlError> {
        if let Some(next) = args.first().filter(|v| !v.is_null())
            && (self.value.is_null()
                || self.wanted.is_ne()
                    && compare_as(self.ty, next, &self.value) != self.wanted.reverse())
        {
            self.value = next.clone();
        }
        Ok(())
    }
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError> {
        self.update(partial)
    }
    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        Ok(vec![self.value.clone()])
    }
    fn finish(&self, _: &dyn EvalContext) -> Result<Datum, SqlError> {
        Ok(self.value.clone())
    }
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.value.as_str().map_or(0, str::len)
    }
}

fn extreme(types: &[PgType], wanted: Ordering) -> State {
    Box::new(Extreme {
        value: Datum::Null,
        ty: types.first().map_or(Oid::INVALID, |own| own.oid),
        wanted,
    })
}

fn min(types: &[PgType]) -> State {
    extreme(types, Ordering::Less)
}
fn max(types: &[PgType]) -> State {
    extreme(types, Ordering::Greater)
}

/// The implementation of the aggregate `name`; `None` if this file has none for the call. `native` names an
/// equivalent aggregate on Arrow columns, which DataFusion plans use where they can.
pub(super) fn body(name: &str, args: &[Oid]) -> Option<AggregateImpl> {
    let (start, native): (fn(&[PgType]) -> State, _) = match name {
        "min" | "pontoon_min_key" => (min, "min"),
        "max" | "pontoon_max_key" => (max, "max"),
        "any_value" => {
            let start = |types: &[PgType]| -> State { extreme(types, Ordering::Equal) };
            return Some(AggregateImpl {
                start,
                partial: &[Oid::ANYELEMENT],
                strict: true,
                native: None,
            });
        }
        _ => return None,
    };
    // The partial state has the argument's type. The macro yields that type as a `'static` slice.
    macro_rules! argument_type {
        ($($oid:ident)*) => {
            match args {
                $([Oid::$oid] => &[Oid::$oid],)*
                [other] => std::slice::from_ref(&TypeOps::of(*other)?.oid),
                _ => return None,
            }
        };
    }
    let partial: &'static [Oid] = argument_type!(
        INT2 INT4 INT8 OID FLOAT4 FLOAT8 NUMERIC TEXT BPCHAR DATE TIME TIMETZ TIMESTAMP
        TIMESTAMPTZ INTERVAL BYTEA ANYARRAY ANYENUM
    );
    // Arrow orders these types as PostgreSQL does.
    let native = matches!(
        args,
        [Oid::INT2
            | Oid::INT4
            | Oid::INT8
            | Oid::OID
            | Oid::TEXT
            | Oid::BPCHAR
            | Oid::DATE
            | Oid::TIME
            | Oid::TIMESTAMP
            | Oid::TIMESTAMPTZ]
    )
    .then_some(native);
    Some(AggregateImpl {
        start,
        partial,
        strict: true,
        native,
    })
}
