//! Non-aggregate window functions: ranking, offset and value functions.

use std::ops::Range;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::WindowCall;
use pontoon_types::Datum;

use super::frame::Frames;
use super::{PAUSE_ROWS, PagedList, Partition};
use crate::rows::executor::Executor;

fn int(n: usize) -> Datum {
    Datum::Int8(i64::try_from(n).unwrap_or(i64::MAX))
}

/// A call on one partition.
struct Call<'a> {
    partition: &'a mut Partition,
    arg_count: usize,
}

impl Executor {
    /// Appends the values of a window function for some rows of a partition.
    pub(super) async fn ranking(
        &self,
        name: &str,
        call: &WindowCall,
        partition: &mut Partition,
        (rows, frames): (Range<usize>, &mut Frames<'_>),
        out: &mut PagedList<Datum>,
    ) -> Result<(), SqlError> {
        let mut own = Call {
            partition,
            arg_count: call.args.len(),
        };
        for at in rows {
            if out.len().is_multiple_of(PAUSE_ROWS) {
                self.pause().await?;
            }
            out.push(match name {
                "ntile" => own.ntile(at)?,
                "lag" => own.neighbour(at, true)?,
                "lead" => own.neighbour(at, false)?,
                "first_value" | "last_value" | "nth_value" => {
                    let frame = frames.of(own.partition, at, self.cx.eval.as_ref())?;
                    let mut rows = own.partition.remaining(frame, at, call.exclusion)?;
                    let wanted = match name {
                        "first_value" => rows.next(),
                        "last_value" => rows.next_back(),
                        _ => own.nth(at)?.and_then(|n| rows.nth(n)),
                    };
                    wanted.map_or(Ok(Datum::Null), |wanted| own.arg(wanted, 0))?
                }
                _ => own.rank(name, at)?,
            })?;
        }
        Ok(())
    }
}

impl Call<'_> {
    /// Argument `n`, from 0, of the partition's row `at`; NULL if the call omits it.
    fn arg(&mut self, at: usize, n: usize) -> Result<Datum, SqlError> {
        Ok(self
            .partition
            .args_at(at)?
            .and_then(|a| a.get(n))
            .cloned()
            .unwrap_or_default())
    }

    /// Evaluates a ranking function for the row at `at`.
    fn rank(&mut self, name: &str, at: usize) -> Result<Datum, SqlError> {
        let count = self.partition.len();
        let group = self.partition.peers_of(at)?;
        Ok(match name {
            "row_number" => int(at + 1),
            "rank" => int(group.start + 1),
            "dense_rank" => int(self.partition.group_of(at)? + 1),
            "percent_rank" if count <= 1 => Datum::Float8(0.0),
            "percent_rank" => Datum::Float8(group.start as f64 / (count - 1) as f64),
            "cume_dist" => Datum::Float8(group.end as f64 / count as f64),
            other => {
                return Err(SqlError::unsupported(format_args!(
                    "window function {other}"
                )));
            }
        })
    }

    /// The bucket count is taken from the partition's first row.
    fn ntile(&mut self, at: usize) -> Result<Datum, SqlError> {
        let Some(buckets) = self.arg(0, 0)?.as_i64() else {
            return Ok(Datum::Null);
        };
        let buckets = positive(buckets).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_ARGUMENT_FOR_NTILE,
                "argument of ntile must be greater than zero",
            )
        })?;
        let count = self.partition.len();
        let (bucket_rows, larger_buckets) = (count / buckets, count % buckets);
        let boundary = larger_buckets * (bucket_rows + 1);
        let bucket = if at < boundary {
            at / (bucket_rows + 1)
        } else {
            larger_buckets + (at - boundary) / bucket_rows.max(1)
        };
        Ok(Datum::Int4(i32::try_from(bucket + 1).unwrap_or(i32::MAX)))
    }

    /// `lag(value, offset, default)` if `before`, otherwise `lead`.
    fn neighbour(&mut self, at: usize, before: bool) -> Result<Datum, SqlError> {
        let offset = if self.arg_count > 1 {
            match self.arg(at, 1)?.as_i64() {
                Some(offset) => offset,
                None => return Ok(Datum::Null),
            }
        } else {
            1
        };
        let place = i64::try_from(at).unwrap_or(i64::MAX);
        let wanted = if before {
            place.checked_sub(offset)
        } else {
            place.checked_add(offset)
        };
        let wanted = wanted.and_then(|w| usize::try_from(w).ok());
        match wanted.filter(|w| *w < self.partition.len()) {
            Some(wanted) => self.arg(wanted, 0),
            None => self.arg(at, 2),
        }
    }

    /// The offset of nth_value's row from the start of the frame.
    fn nth(&mut self, at: usize) -> Result<Option<usize>, SqlError> {
        let Some(n) = self.arg(at, 1)?.as_i64() else {
            return Ok(None);
        };
        let n = positive(n).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE,
                "argument of nth_value must be greater than zero",
            )
        })?;
        Ok(Some(n - 1))
    }
}

fn positive(n: i64) -> Option<usize> {
    usize::try_from(n).ok().filter(|n| *n > 0)
}
