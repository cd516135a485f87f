//! Sessions whose client is in this process. They speak the protocol over a pipe, and so have the limits, the
//! statistics and the end of any other session.

use std::sync::{Arc, OnceLock};

use bytes::BytesMut;
use futures::FutureExt;
use pontoon_sql::SqlError;
use pontoon_sql::engine::{SessionStart, Termination};
use pontoon_sql::session::{CancelHandle, Login, SessionSource};
use tokio::io::{BufReader, DuplexStream};

use super::connection::Connection;
use super::io::{FLUSH_BYTES, Io};
use super::listener::SqlListener;
use super::out;

/// The client's end of a session. Dropping it cancels the statement and ends the session.
pub(crate) struct LocalClient {
    /// Begins with ReadyForQuery, or with the error that has prevented the session.
    pub(crate) pipe: BufReader<DuplexStream>,
    /// Set once the session is open. A statement that computes or sleeps does not see that the pipe is closed.
    handles: Arc<OnceLock<(Termination, CancelHandle)>>,
}

impl Drop for LocalClient {
    fn drop(&mut self) {
        if let Some((termination, cancel)) = self.handles.get() {
            termination.terminate();
            cancel.cancel();
        }
    }
}

impl SqlListener {
    /// Starts a session for a client that has proved what `login` demands. `start.pid` is replaced. See
    /// [`Connection::console_rows_max`] for `rows_max`.
    pub(crate) fn connect_locally(
        self: &Arc<Self>,
        login: Login,
        start: SessionStart,
        rows_max: usize,
    ) -> LocalClient {
        let (client, server) = tokio::io::duplex(FLUSH_BYTES);
        let (handles, listener) = (Arc::new(OnceLock::new()), Arc::clone(self));
        let (shared_handles, alive) = (Arc::clone(&handles), self.alive.upgrade());
        let session = async move {
            let mut io = Io::new(server, BytesMut::new(), listener.shutdown.clone());
            let pid = listener.cancels.next_pid();
            let opening = Box::pin(async {
                let slot = listener.admission.session(login.is_superuser).await?;
                let start = SessionStart { pid, ..start };
                Ok::<_, SqlError>((listener.engine.open_session(login, start).await?, slot))
            });
            let (session, slot) = match opening.await {
                Ok(opened) => opened,
                Err(error) => {
                    out::error(&mut io.out, &error);
                    return io.close().await;
                }
            };
            listener.metrics.sessions_started.add();
            let mut connection = Connection::new(io, session, slot, Arc::clone(&listener.metrics));
            connection.console_rows_max = Some(rows_max);
            shared_handles
                .get_or_init(|| (connection.io.termination.clone(), connection.cancel.clone()));
            // No client learns the secret; the registration serves the node's shutdown.
            let secret = rand::random::<[u8; 32]>().to_vec();
            let registration = listener
                .cancels
                .register(pid, secret, connection.cancel.clone());
            connection.serve().await;
            drop((registration, alive));
            listener.metrics.sessions_ended.add();
        };
        self.session_threads.assign_local(session.boxed());
        LocalClient {
            pipe: BufReader::new(client),
            handles,
        }
    }
}
