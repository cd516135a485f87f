//! What the store reports about wrong clocks. Times are milliseconds since 1970.

/// Why a real time has no timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnknownTime {
    /// The wall clocks and the cluster's time give different answers.
    Disputed {
        /// The skew of the clocks.
        skew_ms: i64,
    },
    /// Timestamps were ahead by an unknown amount between two real times.
    Unrecorded {
        /// The last time that is known to be right; 0 if there is none.
        since_ms: i64,
        /// The time from which timestamps are known again.
        until_ms: i64,
    },
}

/// A duration in its largest unit that gives at least 2, without its sign.
pub fn duration_text(duration_ms: i64) -> String {
    let units = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1_000, "seconds"),
    ];
    let length = duration_ms.unsigned_abs();
    let rounded = units.map(|(unit_ms, name): (u64, _)| ((length + unit_ms / 20) / unit_ms, name));
    let (count, unit) = rounded
        .into_iter()
        .find(|(count, _)| *count >= 2)
        .unwrap_or((length, "ms"));
    format!("{count} {unit}")
}

/// A skew, as in "2 days ahead of the cluster's time".
pub fn skew_text(skew_ms: i64) -> String {
    let direction = if skew_ms < 0 { "behind" } else { "ahead of" };
    format!("{} {direction} the cluster's time", duration_text(skew_ms))
}
