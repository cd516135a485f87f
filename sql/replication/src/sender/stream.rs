//! [`ChangeSender`]: the messages of `START_REPLICATION`, and the consumer's feedback.
//!
//! Invariant: no message announces a position before all transactions up to it are sent, since consumers confirm what
//! they are told. No feedback confirms more than that.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::replication::record::reload_event;
use pontoon_engine::context::{SharedSession, now_micros};
use pontoon_engine::jobs::is_transient;
use pontoon_kv::stream::POSITION_GAP;
use pontoon_types::registry::EvalContext;

use crate::lsn::{Lsn, PROTOCOL_EPOCH_MICROS};
use crate::node::{Activity, Replication, SenderStatus};
use crate::plugins::{Decoded, Decoder, Message, PluginOption};
use crate::slots::{HeldSlot, lost};
use crate::state;

/// How long a sender that has caught up waits for more: after a recent change, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(40);
/// A change is recent for this long.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// A consumer of empty transactions gets one this long after the last change. Clients such as pgcopydb act only upon a
/// message, and count on those that PostgreSQL's autovacuum causes.
const EMPTY_AFTER: Duration = Duration::from_secs(12);
/// One call decodes about this many bytes of messages, in at most this many steps.
const BATCH_BYTES: usize = 128 << 10;
const BATCH_STEPS: usize = 20_000;
/// The least time between two writes of the confirmed position, and the most between two checks of the slot.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(200);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The positions whose times of sending it keeps, for the lags of `pg_stat_replication`.
const SENT_TIMES_MAX: usize = 4_096;

/// Streams the changes of a slot, which it holds until it is dropped.
pub struct ChangeSender {
    node: Arc<Replication>,
    shared: Arc<SharedSession>,
    interrupts: Interrupts,
    held: HeldSlot,
    decoder: Decoder,
    /// How far the log is known to reach.
    end: u64,
    /// The last position that the consumer was told; 0 before the first.
    announced: u64,
    /// The consumer has asked for a keepalive.
    owes_keepalive: bool,
    /// It was asked for a reply, and has not sent one.
    awaits_reply: bool,
    /// `wal_sender_timeout`.
    timeout: Option<Duration>,
    last_reply: Instant,
    last_change: Instant,
    last_check: Instant,
    sent_times: VecDeque<(u64, Instant)>,
    status: SenderStatus,
}

fn protocol_now() -> i64 {
    now_micros() - PROTOCOL_EPOCH_MICROS
}

fn violation(message: String) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, message)
}

impl ChangeSender {
    pub(super) async fn start(
        node: &Arc<Replication>,
        (shared, eval, interrupts): (Arc<SharedSession>, Arc<dyn EvalContext>, Interrupts),
        (held, asked): (HeldSlot, Lsn),
        options: &[PluginOption],
    ) -> Result<Self, SqlError> {
        let (confirmed, end) = (
            held.confirmed()?,
            node.point(Duration::ZERO).await?.position,
        );
        if asked.0 >= end + POSITION_GAP {
            let message = format!(
                "requested starting point {asked} is ahead of the end of the log, {}",
                Lsn(end)
            );
            return Err(
                SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(
                    "The position is that of another server. Start at 0/0 for the slot's own.",
                ),
            );
        }
        let start = confirmed.max(asked.0.min(end));
        let timeout_ms = shared
            .values()
            .value("wal_sender_timeout")
            .and_then(|own| own.parse().ok());
        let sender = Self {
            node: Arc::clone(node),
            decoder: Decoder::new((&shared, eval), (&held.slot, start), options).await?,
            status: SenderStatus {
                pid: shared.pid,
                sent: start,
                ..SenderStatus::default()
            },
            shared,
            interrupts,
            held,
            end,
            announced: 0,
            owes_keepalive: false,
            awaits_reply: false,
            timeout: timeout_ms.filter(|ms| *ms > 0).map(Duration::from_millis),
            last_reply: Instant::now(),
            last_change: Instant::now(),
            last_check: Instant::now(),
            sent_times: VecDeque::new(),
        };
        sender.report();
        Ok(sender)
    }

    fn report(&self) {
        self.held
            .token
            .report(Activity::Sender(self.status.clone()));
    }

    /// Takes a message of the consumer.
    ///
    /// # Errors
    /// `08P01` for a message that the protocol lacks.
    pub fn receive(&mut self, mut message: &[u8]) -> Result<(), SqlError> {
        (self.last_reply, self.awaits_reply) = (Instant::now(), false);
        match message.try_get_u8() {
            Ok(b'r') if message.len() > 32 => {}
            // The feedback of a hot standby.
            Ok(b'h') => return Ok(()),
            Ok(b'r') | Err(_) => {
                return Err(violation("insufficient data left in message".to_owned()));
            }
            Ok(kind) => {
                return Err(violation(format!(
                    "unexpected message type \"{}\"",
                    kind.escape_ascii()
                )));
            }
        }
        let status = &mut self.status;
        for (reported, lag) in status.reported.iter_mut().zip(&mut status.lags) {
            let (before, now) = (*reported, message.get_u64().min(status.sent));
            let mut passed = self
                .sent_times
                .iter()
                .filter(|(at, _)| (before + 1..=now).contains(at));
            let elapsed = passed
                .next_back()
                .and_then(|(_, sent)| i64::try_from(sent.elapsed().as_micros()).ok());
            (*reported, *lag) = (
                before.max(now),
                elapsed.or(lag.filter(|_| now < status.sent)),
            );
        }
        let slowest = status
            .reported
            .into_iter()
            .filter(|at| *at > 0)
            .min()
            .unwrap_or(0);
        self.sent_times.retain(|(at, _)| *at > slowest);
        status.reply_time = Some(message.get_i64().saturating_add(PROTOCOL_EPOCH_MICROS));
        self.owes_keepalive |= message.get_u8() != 0;
        self.report();
        Ok(())
    }

    /// The next messages, after a short wait if there are none. Without `has_room` it only tends the slot.
    ///
    /// # Errors
    /// Those that end the stream, also for a consumer that has been silent for `wal_sender_timeout`.
    pub fn next_messages(&mut self, has_room: bool) -> BoxFuture<'_, Result<Vec<Bytes>, SqlError>> {
        Box::pin(async move {
            let (interrupts, mut messages) = (self.interrupts.clone(), Vec::new());
            let outcome = interrupts.run(async {
                self.tend_slot().await?;
                match has_room {
                    true => self.decode(&mut messages).await,
                    false => Ok(()),
                }
            });
            match Box::pin(outcome).await {
                // A range without a leader holds the stream up, but does not end it.
                Err(error) if is_transient(&error) => self.last_reply = Instant::now(),
                outcome => outcome?,
            }
            let mut data = Vec::from_iter(
                messages
                    .into_iter()
                    .map(|message| self.data_message(&message)),
            );
            let is_caught_up = self.decoder.reader.position >= self.end;
            self.status.has_caught_up |= is_caught_up;
            if self.status.sent < self.decoder.reader.position
                && self.sent_times.len() < SENT_TIMES_MAX
            {
                self.sent_times
                    .push_back((self.decoder.reader.position, Instant::now()));
            }
            self.status.sent = self.status.sent.max(self.decoder.reader.position);
            self.report();
            data.extend(self.keepalive(is_caught_up, has_room)?);
            Ok(data)
        })
    }

    async fn decode(&mut self, messages: &mut Vec<Message>) -> Result<(), SqlError> {
        self.interrupts.check()?;
        if self.decoder.reader.position >= self.end
            && self.announced >= self.end
            && !self.owes_keepalive
        {
            let interval = if self.last_change.elapsed() < BUSY_FOR {
                BUSY_INTERVAL
            } else {
                IDLE_INTERVAL
            };
            if self.last_change.elapsed() >= EMPTY_AFTER
                && std::mem::take(&mut self.decoder.owes_empty)
            {
                let (database, event) = (self.held.slot.database.0, &reload_event([])?);
                let recording = state::update(&self.shared.engine, |txn| async move {
                    Ok(txn.record_change(database, &[], event)?)
                });
                // A full disk must not end the stream whose progress frees it.
                drop(Box::pin(recording).await);
            }
            tokio::time::sleep(interval).await;
            self.end = self.end.max(self.node.point(interval / 2).await?.position);
        }
        let mut bytes = 0;
        for _ in 0..BATCH_STEPS {
            let known = messages.len();
            match self.decoder.step(self.end, messages).await? {
                Decoded::Part => {
                    bytes += messages
                        .iter()
                        .skip(known)
                        .map(|own| own.data.len())
                        .sum::<usize>()
                }
                Decoded::All => break,
                Decoded::Trimmed => {
                    return Err(lost(
                        &self.held.slot.name,
                        "it exceeded the maximum reserved size",
                    ));
                }
            }
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        if bytes > 0 {
            self.last_change = Instant::now();
        }
        Ok(())
    }

    fn data_message(&mut self, message: &Message) -> Bytes {
        let position = if message.is_preliminary {
            0
        } else {
            message.position
        };
        self.announced = self.announced.max(position);
        let mut data = Vec::with_capacity(25 + message.data.len());
        data.push(b'w');
        data.put_u64(position);
        data.put_u64(position);
        data.put_i64(protocol_now());
        data.extend_from_slice(&message.data);
        data.into()
    }

    fn keepalive(&mut self, is_caught_up: bool, has_room: bool) -> Result<Option<Bytes>, SqlError> {
        let silence = self.last_reply.elapsed();
        if self.timeout.is_some_and(|timeout| silence > timeout) {
            let message = "terminating walsender process due to replication timeout";
            return Err(SqlError::new(SqlState::CONNECTION_FAILURE, message));
        }
        let asks = !self.awaits_reply && self.timeout.is_some_and(|timeout| silence > timeout / 2);
        let has_news = is_caught_up && self.announced < self.status.sent;
        if !(asks || (has_room && (has_news || self.owes_keepalive))) {
            return Ok(None);
        }
        (self.owes_keepalive, self.awaits_reply) = (false, self.awaits_reply || asks);
        self.announced = self.announced.max(self.status.sent);
        let mut keepalive = vec![b'k'];
        keepalive.put_u64(self.status.sent);
        keepalive.put_i64(protocol_now());
        keepalive.push(asks.into());
        Ok(Some(keepalive.into()))
    }

    fn flushed(&self) -> u64 {
        let [_, flushed, _] = self.status.reported;
        flushed
    }

    async fn tend_slot(&mut self) -> Result<(), SqlError> {
        let is_ahead = self.flushed() > self.held.confirmed()?;
        if self.last_check.elapsed()
            >= if is_ahead {
                CONFIRM_INTERVAL
            } else {
                CHECK_INTERVAL
            }
        {
            self.last_check = Instant::now();
            let flushed = self.flushed();
            self.held.confirm(&self.shared.engine, flushed).await?;
        }
        Ok(())
    }

    /// Stores the last feedback, and releases the slot.
    pub fn finish(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let flushed = self.flushed();
            // After an error the consumer gets those transactions again.
            if self
                .held
                .confirmed()
                .is_ok_and(|confirmed| flushed > confirmed)
            {
                drop(self.held.confirm(&self.shared.engine, flushed).await);
            }
        })
    }
}

impl Drop for ChangeSender {
    fn drop(&mut self) {
        // The token of a temporary slot outlives the stream.
        self.held.token.report(Activity::Idle);
    }
}
