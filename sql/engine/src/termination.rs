//! [`Termination`]: a request to end a session, from `pg_terminate_backend` or DROP DATABASE.

use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use futures::task::AtomicWaker;
use pontoon_base::error::{SqlError, SqlState};

/// Why a session is ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// By `pg_terminate_backend`.
    Command,
    /// Its database is dropped.
    DatabaseDropped,
}

/// A termination flag that wakes the session's connection task when set. Clones share state.
#[derive(Clone, Default)]
pub struct Termination(Arc<State>);

#[derive(Default)]
struct State {
    cause: OnceLock<Cause>,
    connection: AtomicWaker,
}

impl Termination {
    /// Requests termination. The first cause wins.
    pub(crate) fn request(&self, cause: Cause) {
        self.0.cause.get_or_init(|| cause);
        self.0.connection.wake();
    }

    /// Requests termination as `pg_terminate_backend` does. The caller cancels the statement.
    pub fn terminate(&self) {
        self.request(Cause::Command);
    }

    /// Whether the session must end.
    #[inline]
    pub fn is_requested(&self) -> bool {
        self.0.cause.get().is_some()
    }

    /// Waits until the session must end. Only one task may wait.
    pub async fn requested(&self) {
        poll_fn(|cx| {
            self.0.connection.register(cx.waker());
            match self.is_requested() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
    }

    /// The error with which the session ends, if it must.
    pub fn error(&self) -> Option<SqlError> {
        self.0.cause.get().map(|cause| cause.error())
    }
}

impl Cause {
    pub(crate) fn error(self) -> SqlError {
        let message = "terminating connection due to administrator command";
        let error = SqlError::new(SqlState::ADMIN_SHUTDOWN, message);
        match self {
            Self::Command => error,
            Self::DatabaseDropped => error.with_detail("The database was dropped."),
        }
    }
}
