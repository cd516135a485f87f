//! Bounds the wait for a commit by `statement_timeout`.
//! Also lets synchronous SQL functions block on a future ([`wait_blocking`]).

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::Interrupts;
use pontoon_base::scheduling;
use pontoon_kv::SessionLock;

/// Commits under the session's `fence`, and reports an unknown outcome if `statement_timeout` expires first. As
/// in PostgreSQL, a cancel request does not interrupt a commit.
pub async fn await_commit(
    interrupts: &Interrupts,
    txn: &pontoon_kv::Txn,
    fence: &[Arc<SessionLock>],
) -> Result<pontoon_kv::Timestamp, SqlError> {
    let committed = match interrupts.deadline {
        None => txn.commit_under(fence).await,
        Some(deadline) => {
            let committed = tokio::time::timeout_at(deadline.into(), txn.commit_under(fence)).await;
            committed.map_err(|_| ambiguous_commit_error())?
        }
    };
    Ok(committed?.timestamp)
}

/// The ambiguous-outcome error for a commit that timed out.
pub fn ambiguous_commit_error() -> SqlError {
    SqlError::from(pontoon_kv::Error::Ambiguous)
        .with_detail("The statement timeout expired before a majority of replicas responded.")
}

/// Blocks on a future from synchronous code (functions called by the executors). This thread's other tasks
/// move to another thread meanwhile; the calling statement cannot.
pub fn wait_blocking<F: Future>(future: F) -> F::Output {
    use tokio::runtime::{Handle, RuntimeFlavor};
    scheduling::with_moves_disabled(|| match Handle::try_current() {
        Ok(handle) if handle.runtime_flavor() == RuntimeFlavor::MultiThread => {
            tokio::task::block_in_place(|| handle.block_on(future))
        }
        _ => park_until_ready(future),
    })
}

/// [`wait_blocking`] for a future that rarely waits, on the pool for long statements.
pub fn finish_blocking<F: Future>(future: F) -> F::Output {
    let mut future = std::pin::pin!(future);
    let first = (!scheduling::is_on_session_thread()).then(|| {
        scheduling::with_moves_disabled(|| {
            futures::FutureExt::now_or_never(tokio::task::unconstrained(future.as_mut()))
        })
    });
    first.flatten().unwrap_or_else(|| wait_blocking(future))
}

/// A blocked thread, and whether its future was woken.
struct ParkedThread(Thread, AtomicBool);

impl Wake for ParkedThread {
    fn wake(self: Arc<Self>) {
        self.1.store(true, Ordering::Release);
        self.0.unpark();
    }
}

/// Polls a future on this thread. The future may block in turn, for which `futures::executor::block_on` panics.
fn park_until_ready<F: Future>(future: F) -> F::Output {
    let parked = Arc::new(ParkedThread(thread::current(), AtomicBool::new(false)));
    let (waker, mut future) = (Waker::from(Arc::clone(&parked)), pin!(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        while !parked.1.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

#[cfg(test)]
mod tests {
    use pontoon_base::interrupt::CancelHandle;

    use std::time::Instant;

    use super::*;
    use pontoon_base::error::SqlState;

    #[tokio::test]
    async fn a_cancel_interrupts_until_cleared_and_a_deadline_times_out() {
        let cancel = CancelHandle::default();
        let interrupts = Interrupts {
            cancel: cancel.clone(),
            deadline: None,
        };
        cancel.cancel();
        let ended = interrupts
            .run(std::future::pending::<Result<(), SqlError>>())
            .await;
        assert_eq!(ended.unwrap_err().state, SqlState::QUERY_CANCELED);
        cancel.clear();
        assert!(interrupts.run(async { Ok(1) }).await.is_ok());
        let interrupts = Interrupts {
            cancel,
            deadline: Some(Instant::now()),
        };
        let ended = interrupts
            .run(std::future::pending::<Result<(), SqlError>>())
            .await;
        assert_eq!(
            ended.unwrap_err().message,
            "canceling statement due to statement timeout"
        );
    }
}
