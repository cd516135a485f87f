//! The functions of LISTEN and NOTIFY.

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::registry::EvalContext;

/// NULL counts as an empty string.
fn notify(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let [channel, payload] = [0, 1].map(|at| a.datum(at).as_str().unwrap_or(""));
    cx.notifications()?.notify(channel, payload)?;
    Ok(Datum::void())
}

fn channels(cx: &dyn EvalContext, _: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    Ok(cx
        .notifications()?
        .listening_channels()
        .into_iter()
        .map(|channel| vec![Datum::text(channel)])
        .collect())
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("pg_notify", notify),
    ("pg_notification_queue_usage", |cx, _| {
        Ok(Datum::Float8(
            cx.notifications()?.notification_queue_usage(),
        ))
    }),
];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[("pg_listening_channels", channels, &[])];
