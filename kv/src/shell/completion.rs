//! [`RunToCompletion`]: a future that runs to completion even if its caller is cancelled.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;

use super::Runtime;

/// Polls a future inline, and spawns it as a task only if it is dropped before completion.
pub(crate) struct RunToCompletion<T: Send + 'static> {
    runtime: Runtime,
    /// `None` once it has ended.
    unfinished: Option<BoxFuture<'static, T>>,
}

impl Runtime {
    /// Runs a future to completion, even if the caller is cancelled.
    pub(crate) fn run_to_completion<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> RunToCompletion<T> {
        RunToCompletion {
            runtime: self.clone(),
            unfinished: Some(Box::pin(future)),
        }
    }
}

impl<T: Send + 'static> Future for RunToCompletion<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Some(unfinished) = &mut self.unfinished else {
            return Poll::Pending;
        };
        let polled = unfinished.as_mut().poll(cx);
        if polled.is_ready() {
            self.unfinished = None;
        }
        polled
    }
}

impl<T: Send + 'static> Drop for RunToCompletion<T> {
    fn drop(&mut self) {
        if let Some(unfinished) = self.unfinished.take() {
            self.runtime.spawn(async move {
                unfinished.await;
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_started_future_completes_without_its_caller() {
        let runtime = Runtime::current().unwrap();
        assert_eq!(runtime.run_to_completion(async { 7 }).await, 7);
        let (resume, finished) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (resumed, finish) = (Arc::clone(&resume), Arc::clone(&finished));
        let running = runtime.run_to_completion(async move {
            resumed.notified().await;
            finish.notify_one();
        });
        let result = runtime.timeout(Duration::from_millis(1), running).await;
        assert_eq!(result, None);
        resume.notify_one();
        finished.notified().await;
    }
}
