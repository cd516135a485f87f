//! stddev, variance, covariance, correlation, regression.

use pontoon_base::error::SqlError;
use pontoon_types::datum::Datum;
use pontoon_types::errors::float_overflow;
use pontoon_types::numeric::{Numeric, NumericSum};
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext};

use super::State;

/// Which of the one-variable statistics.
#[derive(Clone, Copy)]
struct Variance {
    /// The sample statistic (divides by n - 1), not that of the population.
    sample: bool,
    is_stddev: bool,
}

/// Exact sums of values and squares, for integers and numeric.
struct NumericVariance {
    sum: NumericSum,
    squares: NumericSum,
    kind: Variance,
}

impl AggregateState for NumericVariance {
    fn update(&mut self, args: &[Datum]) -> Result<(), SqlError> {
        let value = match args.first() {
            Some(Datum::Numeric(v)) => v.clone(),
            Some(other) => match other.as_i64() {
                Some(v) => Numeric::from_i64(v),
                None => return Ok(()),
            },
            None => return Ok(()),
        };
        self.squares.add(&value.mul(&value)?);
        self.sum.add(&value);
        Ok(())
    }
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError> {
        if let [
            Datum::Numeric(sum),
            Datum::Numeric(squares),
            Datum::Int8(count),
        ] = partial
            && *count > 0
        {
            self.sum.merge(sum, *count as u64);
            self.squares.merge(squares, *count as u64);
        }
        Ok(())
    }
    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        Ok(vec![
            Datum::Numeric(self.sum.total()?),
            Datum::Numeric(self.squares.total()?),
            Datum::Int8(self.sum.count() as i64),
        ])
    }
    fn finish(&self, _: &dyn EvalContext) -> Result<Datum, SqlError> {
        let count = self.sum.count() as i64;
        if count == 0 || (self.kind.sample && count == 1) {
            return Ok(Datum::Null);
        }
        let n = Numeric::from_i64(count);
        let (sum, squares) = (self.sum.total()?, self.squares.total()?);
        if !sum.is_finite() || !squares.is_finite() {
            return Ok(Datum::Numeric(Numeric::NaN));
        }
        let numerator = n.mul(&squares)?.sub(&sum.mul(&sum)?)?;
        if numerator.signum() <= 0 {
            return Ok(Datum::Numeric(Numeric::ZERO));
        }
        let denominator = if self.kind.sample {
            n.mul(&n.sub(&Numeric::from_i64(1))?)?
        } else {
            n.mul(&n)?
        };
        Ok(Datum::Numeric(if self.kind.is_stddev {
            numerator.root_of_quotient(&denominator)?
        } else {
            numerator.div(&denominator)?
        }))
    }
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

/// Youngs and Cramer's running sums, as PostgreSQL keeps them: the count `n`, the sums `sx` and `sy`, and the
/// sums of squares (`sxx`, `syy`) and of products (`sxy`) of the deviations from the mean.
#[derive(Clone, Copy, Default)]
struct Moments {
    n: f64,
    sx: f64,
    sxx: f64,
    sy: f64,
    syy: f64,
    sxy: f64,
}

impl Moments {
    fn add(&mut self, y: f64, x: f64) -> Result<(), SqlError> {
        self.n += 1.0;
        self.sx = checked_sum(self.sx, x)?;
        self.sy = checked_sum(self.sy, y)?;
        if self.n > 1.0 {
            let scale = 1.0 / (self.n * (self.n - 1.0));
            let dx = x * self.n - self.sx;
            let dy = y * self.n - self.sy;
            self.sxx += dx * dx * scale;
            self.syy += dy * dy * scale;
            self.sxy += dx * dy * scale;
        }
        if !x.is_finite() {
            self.sxx = f64::NAN;
            self.sxy = f64::NAN;
        }
        if !y.is_finite() {
            self.syy = f64::NAN;
            self.sxy = f64::NAN;
        }
        self.check_squares()
    }

    /// Fails if a sum of squares or products is infinite. That is always an overflow, because an infinite
    /// input sets these sums to NaN.
    fn check_squares(&self) -> Result<(), SqlError> {
        match [self.sxx, self.syy, self.sxy]
            .iter()
            .any(|v| v.is_infinite())
        {
            true => Err(float_overflow()),
            false => Ok(()),
        }
    }

    fn merge(&mut self, other: &Self) -> Result<(), SqlError> {
        if other.n == 0.0 {
            return Ok(());
        }
        if self.n == 0.0 {
            *self = *other;
            return Ok(());
        }
        let n = self.n + other.n;
        let dx = self.sx / self.n - other.sx / other.n;
        let dy = self.sy / self.n - other.sy / other.n;
        let weight = self.n * other.n / n;
        self.sxx += other.sxx + weight * dx * dx;
        self.syy += other.syy + weight * dy * dy;
        self.sxy += other.sxy + weight * dx * dy;
        self.sx = checked_sum(self.sx, other.sx)?;
        self.sy = checked_sum(self.sy, other.sy)?;
        self.n = n;
        self.check_squares()
    }
}

fn checked_sum(a: f64, b: f64) -> Result<f64, SqlError> {
    match a + b {
        sum if sum.is_infinite() && a.is_finite() && b.is_finite() => Err(float_overflow()),
        sum => Ok(sum),
    }
}

#[derive(Clone, Copy)]
enum Statistic {
    Variance(Variance),
    Count,
    Sxx,
    Syy,
    Sxy,
    AvgX,
    AvgY,
    CovarPop,
    CovarSamp,
    Corr,
    R2,
    Slope,
    Intercept,
}

/// Float statistics of one or two variables.
struct FloatStatistics {
    moments: Moments,
    wanted: Statistic,
}

impl AggregateState for FloatStatistics {
    fn update(&mut self, args: &[Datum]) -> Result<(), SqlError> {
        let float = |i: usize| match args.get(i) {
            Some(Datum::Float8(v)) => Some(*v),
            Some(Datum::Float4(v)) => Some(f64::from(*v)),
            _ => None,
        };
        match (float(0), float(1), args.len()) {
            (Some(x), _, 1) => self.moments.add(0.0, x),
            (Some(y), Some(x), _) => self.moments.add(y, x),
            _ => Ok(()),
        }
    }
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError> {
        if let [
            Datum::Float8(n),
            Datum::Float8(sx),
            Datum::Float8(sxx),
            Datum::Float8(sy),
            Datum::Float8(syy),
            Datum::Float8(sxy),
        ] = partial
        {
            self.moments.merge(&Moments {
                n: *n,
                sx: *sx,
                sxx: *sxx,
                sy: *sy,
                syy: *syy,
                sxy: *sxy,
            })?;
        }
        Ok(())
    }
    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        let m = &self.moments;
        Ok([m.n, m.sx, m.sxx, m.sy, m.syy, m.sxy]
            .into_iter()
            .map(Datum::Float8)
            .collect())
    }
    fn finish(&self, _: &dyn EvalContext) -> Result<Datum, SqlError> {
        let m = &self.moments;
        let some = |v: f64| Ok(Datum::Float8(v));
        if let Statistic::Count = self.wanted {
            return Ok(Datum::Int8(m.n as i64));
        }
        if m.n < 1.0 {
            return Ok(Datum::Null);
        }
        match self.wanted {
            Statistic::Count => Ok(Datum::Int8(m.n as i64)),
            Statistic::Variance(Variance { sample, is_stddev }) => {
                if sample && m.n <= 1.0 {
                    return Ok(Datum::Null);
                }
                let variance = m.sxx / if sample { m.n - 1.0 } else { m.n };
                some(if is_stddev { variance.sqrt() } else { variance })
            }
            Statistic::Sxx => some(m.sxx),
            Statistic::Syy => some(m.syy),
            Statistic::Sxy => some(m.sxy),
            Statistic::AvgX => some(m.sx / m.n),
            Statistic::AvgY => some(m.sy / m.n),
            Statistic::CovarPop => some(m.sxy / m.n),
            Statistic::CovarSamp if m.n < 2.0 => Ok(Datum::Null),
            Statistic::CovarSamp => some(m.sxy / (m.n - 1.0)),
            Statistic::Corr if m.sxx == 0.0 || m.syy == 0.0 => Ok(Datum::Null),
            Statistic::Corr => some(m.sxy / (m.sxx * m.syy).sqrt()),
            Statistic::R2 if m.sxx == 0.0 => Ok(Datum::Null),
            Statistic::R2 if m.syy == 0.0 => some(1.0),
            Statistic::R2 => some((m.sxy * m.sxy) / (m.sxx * m.syy)),
            Statistic::Slope if m.sxx == 0.0 => Ok(Datum::Null),
            Statistic::Slope => some(m.sxy / m.sxx),
            Statistic::Intercept if m.sxx == 0.0 => Ok(Datum::Null),
            Statistic::Intercept => some((m.sy - m.sx * m.sxy / m.sxx) / m.n),
        }
    }
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

/// An empty state for the variance or standard deviation of integers or numeric.
fn exact(sample: bool, is_stddev: bool) -> State {
    Box::new(NumericVariance {
        sum: NumericSum::default(),
        squares: NumericSum::default(),
        kind: Variance { sample, is_stddev },
    })
}

/// An empty state for a statistic of floats.
fn float(wanted: Statistic) -> State {
    Box::new(FloatStatistics {
        moments: Moments::default(),
        wanted,
    })
}

/// Creates an empty state for arguments of these types.
type Start = fn(&[PgType]) -> State;

/// The implementation of the aggregate `name`; `None` if this file has none for the call.
pub(super) fn body(name: &str, args: &[Oid]) -> Option<AggregateImpl> {
    const FLOAT_PARTIAL_TYPES: &[Oid] = &[Oid::FLOAT8; 6];
    let floats = args.iter().all(|a| matches!(*a, Oid::FLOAT4 | Oid::FLOAT8));
    let variance = |exact: Start, float: Start| {
        let (start, partial): (Start, &'static [Oid]) = if floats {
            (float, FLOAT_PARTIAL_TYPES)
        } else {
            (exact, &[Oid::NUMERIC, Oid::NUMERIC, Oid::INT8])
        };
        AggregateImpl {
            start,
            partial,
            strict: true,
            native: None,
        }
    };
    macro_rules! one_variable {
        ($sample:literal, $is_stddev:literal) => {
            Some(variance(
                |_| exact($sample, $is_stddev),
                |_| {
                    float(Statistic::Variance(Variance {
                        sample: $sample,
                        is_stddev: $is_stddev,
                    }))
                },
            ))
        };
    }
    macro_rules! two_variable {
        ($wanted:ident) => {
            Some(AggregateImpl {
                start: |_| float(Statistic::$wanted),
                partial: FLOAT_PARTIAL_TYPES,
                strict: true,
                native: None,
            })
        };
    }
    match (name, args.len()) {
        ("variance" | "var_samp", 1) => one_variable!(true, false),
        ("var_pop", 1) => one_variable!(false, false),
        ("stddev" | "stddev_samp", 1) => one_variable!(true, true),
        ("stddev_pop", 1) => one_variable!(false, true),
        ("regr_count", 2) => two_variable!(Count),
        ("regr_sxx", 2) => two_variable!(Sxx),
        ("regr_syy", 2) => two_variable!(Syy),
        ("regr_sxy", 2) => two_variable!(Sxy),
        ("regr_avgx", 2) => two_variable!(AvgX),
        ("regr_avgy", 2) => two_variable!(AvgY),
        ("covar_pop", 2) => two_variable!(CovarPop),
        ("covar_samp", 2) => two_variable!(CovarSamp),
        ("corr", 2) => two_variable!(Corr),
        ("regr_r2", 2) => two_variable!(R2),
        ("regr_slope", 2) => two_variable!(Slope),
        ("regr_intercept", 2) => two_variable!(Intercept),
        _ => None,
    }
}
