//! [`BlockDemand`]: how many values of a sequence a node reserves at a time.
//!
//! A block that is used up fast is followed by a larger one. If several nodes keep drawing fast, each takes a *long
//! block*, which lasts for minutes. Its keys then get a range and a leader of their own, where short blocks would send
//! the inserts of all nodes to the last range. A long block expires, so that values stay near the order of time.

use std::time::{Duration, Instant};

/// Block size under low demand.
const BLOCK_MIN: i64 = 32;
/// Limit of a short block's growth.
const SHORT_BLOCK_MAX: i64 = 8_192;
/// A block used up faster than this is followed by a larger one.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// The values a second from which a node draws fast.
const FAST_RATE: i64 = 250;
/// How long it must do so, beside other nodes, before it takes a long block.
const FAST_FOR: Duration = Duration::from_secs(10);
/// A short block that lasts longer, at a lower rate, interrupts that time.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A long block has twice the values that the present rate would use in its life.
const LONG_BLOCK_LIFE: Duration = Duration::from_secs(300);
/// The most values of a long block.
const LONG_BLOCK_MAX: i64 = 1 << 26;

/// A node's recent demand for a sequence.
#[derive(Clone, Copy, Default)]
pub(crate) struct BlockDemand {
    /// The size of the present block.
    size: i64,
    reserved_at: Option<Instant>,
    is_long: bool,
    /// Since when its rate is measured, and the values that it has drawn.
    window: Option<(Instant, i64)>,
    /// When it last found that another node had drawn.
    shared_at: Option<Instant>,
}

fn per_second(values: i64, time: Duration) -> i64 {
    let millis = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    values.saturating_mul(1_000) / millis.max(1)
}

impl BlockDemand {
    /// Whether the rest of the block is left unused.
    #[inline]
    pub(crate) fn has_expired(&self, now: impl FnOnce() -> Instant) -> bool {
        self.is_long && (self.reserved_at).is_some_and(|at| now() >= at + LONG_BLOCK_LIFE)
    }

    /// The size of the next block. `unused` values are left of the present one.
    pub(crate) fn next_size(
        &mut self,
        now: Instant,
        unused: i64,
        allows_long: impl FnOnce() -> bool,
    ) -> i64 {
        let Some(reserved_at) = self.reserved_at else {
            return BLOCK_MIN;
        };
        let (used, lasted) = (self.size - unused, now - reserved_at);
        let (since, before) = self.window.unwrap_or((reserved_at, 0));
        let (values, time) = (before.saturating_add(used), now - since);
        // The use of a long block tells nothing about its last seconds.
        let is_steady =
            !self.is_long && (lasted < PAUSE_MAX || per_second(used, lasted) >= FAST_RATE);
        self.window = (is_steady && time < FAST_FOR).then_some((since, values));
        let rate = per_second(values, time);
        self.is_long = is_steady
            && time >= FAST_FOR
            && rate >= FAST_RATE
            && (self.shared_at).is_some_and(|at| at >= since + FAST_FOR / 2)
            && allows_long();
        if self.is_long {
            let seconds = 2 * LONG_BLOCK_LIFE.as_secs().cast_signed();
            return rate.saturating_mul(seconds).min(LONG_BLOCK_MAX);
        }
        match lasted < BUSY_INTERVAL {
            true => (self.size.saturating_mul(2)).clamp(BLOCK_MIN, SHORT_BLOCK_MAX),
            false => BLOCK_MIN,
        }
    }

    /// `follows_other`: another node has drawn since this one's last block.
    pub(crate) fn note_reserved(&mut self, now: Instant, size: i64, follows_other: bool) {
        let is_shared = follows_other && self.reserved_at.is_some();
        self.shared_at = is_shared.then_some(now).or(self.shared_at);
        (self.size, self.reserved_at) = (size, Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a node that draws `rate` values a second takes long blocks, and their sizes.
    fn long_blocks(rate: u32, is_shared: bool, is_allowed: bool) -> Vec<(u64, i64)> {
        let (start, mut demand) = (Instant::now(), BlockDemand::default());
        let (mut now, mut unused, mut long) = (start, 0, Vec::new());
        while now - start < Duration::from_secs(400) {
            let size = demand.next_size(now, unused, || is_allowed);
            demand.note_reserved(now, size, is_shared);
            assert!(!demand.has_expired(|| now));
            let mut lasts = Duration::from_secs(size.cast_unsigned()) / rate;
            unused = 0;
            if demand.has_expired(|| now + lasts) {
                long.push(((now - start).as_secs(), size / 1_000));
                (lasts, unused) = (LONG_BLOCK_LIFE, size / 2);
            }
            now += lasts;
        }
        long
    }

    #[test]
    fn only_lasting_demand_of_several_nodes_takes_long_blocks() {
        assert_eq!(long_blocks(1_000, true, true), [(10, 600), (320, 600)]);
        assert_eq!(long_blocks(100, true, true), []);
        assert_eq!(long_blocks(1_000, false, true), []);
        assert_eq!(long_blocks(1_000, true, false), []);
    }
}
