//! Tasks on a thread of their own, which go on while the workers of the node's runtime are blocked.

use tokio::runtime::{Builder, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::Runtime;
use crate::error::Error;

impl Runtime {
    /// Starts the future that `task` makes on a new thread, which ends with it. `task` gets the runtime of that
    /// thread, whose [`Self::monotonic`] equals this one's. A single-threaded runtime runs the future itself, so
    /// that the simulator stays deterministic.
    pub(crate) async fn spawn_on_own_thread<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &str,
        task: impl FnOnce(Self) -> F,
    ) -> Result<JoinHandle<()>, Error> {
        if self.handle.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Ok(self.spawn(task(self.clone())));
        }
        let (send_handle, handle) = oneshot::channel();
        let (alive, ended) = oneshot::channel::<()>();
        let body = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                drop(send_handle.send(Ok(runtime.handle().clone())));
                let _ = runtime.block_on(ended);
            }
            Err(error) => drop(send_handle.send(Err(error))),
        };
        let cannot_start = |reason: String| Error::Unavailable {
            message: format!("could not start the thread {name}: {reason}"),
        };
        let thread = std::thread::Builder::new().name(name.into()).spawn(body);
        thread.map_err(|error| cannot_start(error.to_string()))?;
        let handle = handle
            .await
            .map_err(|error| cannot_start(error.to_string()))?;
        let own = Self {
            handle: handle.map_err(|error| cannot_start(error.to_string()))?,
            ..self.clone()
        };
        let future = task(own.clone());
        Ok(own.spawn(async move {
            let _alive = alive;
            future.await;
        }))
    }
}
