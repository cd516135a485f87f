//! Detects task panics. The runtime catches them and the caller sees a lost response, so a failed
//! assertion would otherwise look like a network fault.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Once;
use std::task::{Poll, Waker};

thread_local! {
    // A run has one thread, and other tests have others.
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
    static WAITING: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

/// Records the first panic on this thread.
pub(super) struct Panics;

impl Panics {
    /// Starts recording, and clears any earlier panic.
    pub(super) fn watch() -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let before = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                FIRST.with_borrow_mut(|first| {
                    first.get_or_insert_with(|| panic.to_string());
                });
                if let Some(waiting) = WAITING.take() {
                    waiting.wake();
                }
                before(panic);
            }));
        });
        FIRST.take();
        Self
    }

    /// Waits for the first panic, after which the run may never terminate.
    pub(super) async fn wait_for_first(&self) {
        let happened = |context: &mut std::task::Context<'_>| match self.first() {
            Some(_) => Poll::Ready(()),
            None => {
                WAITING.set(Some(context.waker().clone()));
                Poll::Pending
            }
        };
        poll_fn(happened).await;
    }

    /// The first panic since recording started.
    pub(super) fn first(&self) -> Option<String> {
        FIRST.with_borrow(Clone::clone)
    }
}
