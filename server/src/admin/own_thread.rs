//! Runs the admin port on a thread of its own, so that `/health` answers while a disk blocks the node's runtime.
//!
//! Any handler may block on the disk, so all requests are passed to the node's runtime. The exception is `/health`
//! while the disk is known not to work, which is answered from memory.

use std::io;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::listener::{HttpLimits, HttpsSlot, serve};
use crate::admin::StartupPhase;

/// Serves `router` until shutdown, like [`serve`]. The handlers run on the caller's runtime.
pub(crate) fn serve_on_own_thread(
    listener: TcpListener,
    router: Router,
    phase: watch::Receiver<StartupPhase>,
    https: HttpsSlot,
    shutdown: watch::Receiver<bool>,
) -> io::Result<()> {
    let node_runtime = Handle::current();
    let router = router.layer(from_fn(move |request: Request, next| {
        let is_local = request.uri().path() == "/health" && is_disk_disabled(&phase.borrow());
        handle(request, next, (!is_local).then(|| node_runtime.clone()))
    }));
    let listener = listener.into_std()?;
    let (send_outcome, outcome) = std::sync::mpsc::channel();
    let body = move || -> io::Result<()> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let listener = TcpListener::from_std(listener)?;
            let _ = send_outcome.send(());
            let limits = HttpLimits::NODE;
            serve(listener, router, limits, https, shutdown).await;
            // The open connections still get their responses.
            tokio::time::sleep(limits.connection_time_max).await;
            Ok(())
        })
    };
    let thread = std::thread::Builder::new().name("admin".into());
    let thread = thread.spawn(body)?;
    outcome.recv().or_else(|_| {
        let panicked = |_| Err(io::Error::other("the thread has panicked"));
        thread.join().unwrap_or_else(panicked)
    })
}

fn is_disk_disabled(phase: &StartupPhase) -> bool {
    phase.sources().is_some_and(|sources| {
        let troubles = &sources.monitor.db().node().router.troubles;
        troubles.own().disables_disk()
    })
}

/// Runs the handler on `runtime`, or else here. Dropping the future cancels it in both cases.
async fn handle(request: Request, next: Next, runtime: Option<Handle>) -> Response {
    let Some(runtime) = runtime else {
        return next.run(request).await;
    };
    let mut task = JoinSet::new();
    task.spawn_on(next.run(request), &runtime);
    let response = task.join_next().await.and_then(Result::ok);
    response.unwrap_or_else(|| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}
