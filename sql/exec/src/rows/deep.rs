//! Grows the stack for futures that nest as deep as a statement does.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::stack::with_stack;

/// A future that grows the stack when it runs low: nested plans and subqueries are polled recursively.
pub struct Deep<'a, T>(BoxFuture<'a, T>);

impl<'a, T> Deep<'a, T> {
    /// Wraps a step of a recursion.
    pub(crate) fn new(step: impl Future<Output = T> + Send + 'a) -> Self {
        Self(step.boxed())
    }
}

impl<T> Future for Deep<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        with_stack(|| self.0.poll_unpin(cx))
    }
}
