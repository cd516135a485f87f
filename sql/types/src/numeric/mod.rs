//! Arbitrary-precision decimals: value and display scale, with PostgreSQL's arithmetic.
//!
//! Nearly all values fit 128 bits; those are stored inline and use checked machine arithmetic. Larger ones
//! spill to a big integer. NaN and the infinities are values too.
//!
//! `bytes` is the order-preserving encoding of numerics in keys and rows, and `column` their form in Arrow.

mod arith;
mod bytes;
mod column;
mod sum;
mod text;
mod transcendental;
mod value;

pub use column::{NumericBuilder, NumericOperand, ShortNumeric, normalized, numeric_at};
pub use sum::NumericSum;
pub use value::{MAX_SCALE, Numeric};
