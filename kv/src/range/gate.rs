//! [`BatchGate`]: on a busy node, the next entries of all ranges wait for each other and for further commands.
//!
//! An entry costs several times as much as a commit in it: a request for timestamps, two syncs and the appends. Without
//! the gate, a range's clients divide into one group whose entry is in flight and one that waits for the next, and each
//! range pays alone.
//!
//! The gate opens when as many commands have arrived as the node has lately had at once, so a lone client never waits.
//! It also opens after a range's *patience*, which grows with the time that its entries spend in queues and is zero on an
//! idle cluster.
//!
//! Invariant: a command waits at the gate once, for [`PATIENCE_MAX`] at most. So the gate adds no cycle of waits.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::shell::Runtime;

/// So many commands amortize their entries, and go on at once.
const EXPECTED_MAX: usize = 32;
/// Patience is this multiple of a range's queueing time.
const QUEUEING_FACTOR: u32 = 4;
/// Timers are too coarse for a shorter wait.
const PATIENCE_MIN: Duration = Duration::from_millis(1);
const PATIENCE_MAX: Duration = Duration::from_millis(40);
/// After a pause of this length, the node expects no further command.
const MEMORY: Duration = Duration::from_millis(200);

/// How long the entries of a range take.
#[derive(Clone, Copy, Default)]
pub(super) struct EntryTimes {
    /// It rises slowly, to follow a quorum that has moved away.
    shortest: Option<Duration>,
    /// The average time beyond the shortest.
    queueing: Duration,
}

impl EntryTimes {
    pub(super) fn note(&mut self, elapsed: Duration) {
        let shortest = self.shortest.map_or(elapsed, |known| known.min(elapsed));
        let excess = (elapsed - shortest).min(PATIENCE_MAX);
        self.shortest = Some(shortest + excess / 1_024);
        self.queueing = (self.queueing * 7 + excess) / 8;
    }

    pub(super) fn patience(self) -> Duration {
        (self.queueing * QUEUEING_FACTOR).min(PATIENCE_MAX)
    }

    /// Whether commands wait at the gate.
    pub(super) fn is_busy(self) -> bool {
        self.patience() >= PATIENCE_MIN
    }
}

#[derive(Default)]
struct GateState {
    /// The number of times that it has opened.
    openings: u64,
    /// The commands since the last opening, and how many open it.
    arrived: usize,
    expected: usize,
    /// The commands that are queued or in flight, and the most of them since the last opening.
    present: usize,
    peak: usize,
    last_arrival: Duration,
    /// The ranges that wait.
    waiters: Vec<oneshot::Sender<()>>,
}

impl GateState {
    fn open(&mut self) {
        self.openings += 1;
        self.arrived = 0;
        self.expected = std::mem::replace(&mut self.peak, self.present).min(EXPECTED_MAX);
        // The end of its sender wakes a range.
        self.waiters.clear();
    }
}

/// The gate of a node.
#[derive(Default)]
pub(crate) struct BatchGate(Mutex<GateState>);

/// Counts a command as present until it is dropped.
pub(super) struct GateTicket {
    gate: Arc<BatchGate>,
    /// The number of openings before its arrival.
    pub(super) after: u64,
}

impl Drop for GateTicket {
    fn drop(&mut self) {
        self.gate.0.lock().present -= 1;
    }
}

impl BatchGate {
    /// Whether the node has lately had several commands at once.
    pub(super) fn expects_several(&self) -> bool {
        self.0.lock().expected > 1
    }

    pub(super) fn arrive(self: &Arc<Self>, now: Duration) -> GateTicket {
        let mut state = self.0.lock();
        let (gate, after) = (Arc::clone(self), state.openings);
        if now.saturating_sub(std::mem::replace(&mut state.last_arrival, now)) >= MEMORY {
            (state.expected, state.peak) = (0, 0);
        }
        state.arrived += 1;
        state.present += 1;
        state.peak = state.peak.max(state.present);
        if state.arrived >= state.expected {
            state.open();
        }
        GateTicket { gate, after }
    }

    /// Waits for the opening that follows a [ticket](GateTicket::after), and causes it after `patience`.
    pub(super) async fn pass(&self, runtime: &Runtime, after: u64, patience: Duration) {
        if patience >= PATIENCE_MIN
            && let Some(opened) = self.next_opening(after)
        {
            runtime.timeout(patience, opened).await;
        }
        let mut state = self.0.lock();
        if state.openings == after {
            state.open();
        }
    }

    /// `None` if it has happened.
    fn next_opening(&self, after: u64) -> Option<oneshot::Receiver<()>> {
        let mut state = self.0.lock();
        (state.openings == after).then(|| {
            let (waiter, opened) = oneshot::channel();
            state.waiters.push(waiter);
            opened
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// A gate whose node has just had `count` commands at once.
    fn gate_after(count: usize, runtime: &Runtime) -> Arc<BatchGate> {
        let gate = Arc::<BatchGate>::default();
        let tickets = Vec::from_iter((0..count).map(|_| gate.arrive(runtime.monotonic())));
        gate.0.lock().open();
        drop(tickets);
        gate
    }

    /// How long a lone command waits.
    async fn wait_of(gate: &Arc<BatchGate>, runtime: &Runtime, patience: Duration) -> Duration {
        let began = runtime.monotonic();
        gate.pass(runtime, gate.arrive(began).after, patience).await;
        runtime.monotonic() - began
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_expected_command_releases_all_ranges() {
        let runtime = Runtime::current().unwrap();
        for (count, expected) in [(3, 3), (100, EXPECTED_MAX)] {
            let gate = gate_after(count, &runtime);
            let arrive = || gate.arrive(runtime.monotonic());
            let tickets = Vec::from_iter((1..expected).map(|_| arrive()));
            let pass = |ticket: &GateTicket| gate.pass(&runtime, ticket.after, ms(10)).boxed();
            let mut ranges = Vec::from_iter(tickets.iter().map(pass));
            assert!(
                ranges
                    .iter_mut()
                    .all(|range| range.now_or_never().is_none())
            );
            ranges.push(pass(&arrive()));
            assert!(
                ranges
                    .iter_mut()
                    .all(|range| range.now_or_never().is_some())
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_is_left_alone_soon_stops_waiting() {
        let runtime = Runtime::current().unwrap();
        let gate = gate_after(8, &runtime);
        let mut waits = Vec::new();
        for _ in 0..4 {
            waits.push(wait_of(&gate, &runtime, ms(10)).await);
        }
        assert_eq!(waits, [10, 10, 0, 0].map(ms));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_on_an_idle_cluster_or_after_a_pause() {
        let runtime = Runtime::current().unwrap();
        let gate = gate_after(8, &runtime);
        assert_eq!(wait_of(&gate, &runtime, PATIENCE_MIN / 2).await, ms(0));
        let gate = gate_after(8, &runtime);
        runtime.sleep(MEMORY).await;
        assert_eq!(wait_of(&gate, &runtime, ms(10)).await, ms(0));
    }

    #[test]
    fn patience_grows_with_queueing_and_not_with_distance() {
        let mut times = EntryTimes::default();
        let mut after = |count, elapsed| {
            (0..count).for_each(|_| times.note(ms(elapsed)));
            times.patience()
        };
        assert_eq!(after(50, 80), ms(0));
        assert_eq!(after(1, 88), ms(4));
        assert_eq!(after(50, 120), PATIENCE_MAX);
        assert!(after(6_000, 120) < PATIENCE_MIN, "the quorum has moved");
    }
}
