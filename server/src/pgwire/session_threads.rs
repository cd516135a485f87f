//! Session threads, and the migration of sessions to and from them.
//!
//! There is one session thread per processor, shared by many sessions. Each has its own reactor, with which a
//! session's socket stays registered. A session runs short statements on that thread, which saves a handoff
//! between cores. For long ones it migrates to a separate pool, so that it does not block the thread's other
//! sessions ([`pontoon_sql::scheduling`], [`pontoon_sql::threads`], `docs/internals/sessions.md`).

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use pontoon_sql::scheduling::{self, Place};
use pontoon_sql::threads::{LongThreads, STACK_BYTES};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};

/// Allowed imbalance: a thread may exceed the lowest session count by a quarter plus this.
const IMBALANCE_MAX: usize = 2;

/// The session threads of a node.
pub(crate) struct SessionThreads {
    session_threads: Vec<SessionThread>,
    /// The thread pool for long statements.
    pool: Arc<LongThreads>,
}

struct SessionThread {
    handle: Handle,
    /// Taken when this is dropped.
    runtime: Option<Runtime>,
    sessions: AtomicUsize,
}

impl SessionThreads {
    /// Starts one session thread per processor.
    pub(crate) fn start(pool: Arc<LongThreads>) -> io::Result<Self> {
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        let start = |_| {
            // Not a current-thread runtime: when a SQL function blocks the worker, a replacement thread must
            // take over its other sessions.
            let runtime = Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("pontoon-session")
                .thread_stack_size(STACK_BYTES)
                .enable_all()
                .build()?;
            runtime.spawn(crate::allocator::collect_thread_heap());
            Ok(SessionThread {
                handle: runtime.handle().clone(),
                runtime: Some(runtime),
                sessions: AtomicUsize::new(0),
            })
        };
        Ok(Self {
            session_threads: (0..count).map(start).collect::<io::Result<_>>()?,
            pool,
        })
    }

    /// Spawns a task on a session thread. The task must not block or compute for long.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(thread) = self.session_threads.first() {
            thread.handle.spawn(task);
        }
    }

    /// Assigns a socket to a session thread and runs `session` there.
    pub(crate) fn assign<S, F>(self: &Arc<Self>, socket: TcpStream, session: S)
    where
        S: FnOnce(TcpStream) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let slot = self.slot(incoming_cpu(&socket));
        let socket = match socket.into_std() {
            Ok(socket) => socket,
            Err(error) => {
                tracing::warn!("could not assign a connection to a thread; closing it: {error}");
                return;
            }
        };
        let session = async move {
            // The first poll is on the session thread, so the socket registers with its reactor.
            match TcpStream::from_std(socket) {
                Ok(socket) => session(socket).await,
                Err(error) => {
                    tracing::warn!("could not assign a connection to a thread; closing it: {error}")
                }
            }
        };
        SessionTask {
            place: Place::SessionThread,
            slot_and_session: Some((slot, Box::pin(session))),
        }
        .run();
    }

    /// Runs a session that has no socket on the least loaded thread.
    pub(crate) fn assign_local(self: &Arc<Self>, session: BoxFuture<'static, ()>) {
        SessionTask {
            place: Place::SessionThread,
            slot_and_session: Some((self.slot(None), session)),
        }
        .run();
    }

    /// Takes a slot on the thread whose index matches `processor`, the CPU that received the socket's
    /// packets, so that connections from one CPU share a thread. Falls back to the least loaded thread if
    /// that one has too many sessions.
    fn slot(self: &Arc<Self>, processor: Option<usize>) -> ThreadSlot {
        let sessions = |thread: &SessionThread| thread.sessions.load(Ordering::Relaxed);
        let counts: Vec<_> = self.session_threads.iter().map(sessions).collect();
        let thread = choose(&counts, processor);
        if let Some(thread) = self.session_threads.get(thread) {
            thread.sessions.fetch_add(1, Ordering::Relaxed);
        }
        ThreadSlot {
            session_threads: Arc::clone(self),
            thread,
        }
    }
}

impl Drop for SessionThreads {
    fn drop(&mut self) {
        for thread in &mut self.session_threads {
            if let Some(runtime) = thread.runtime.take() {
                runtime.shutdown_background();
            }
        }
    }
}

/// The CPU that received a socket's packets (`SO_INCOMING_CPU`).
#[cfg(target_os = "linux")]
fn incoming_cpu(socket: &TcpStream) -> Option<usize> {
    socket2::SockRef::from(socket).cpu_affinity().ok()
}

/// Not available on other platforms.
#[cfg(not(target_os = "linux"))]
fn incoming_cpu(_: &TcpStream) -> Option<usize> {
    None
}

/// The index of the thread for a new session, given each thread's session count and the incoming CPU.
fn choose(sessions: &[usize], processor: Option<usize>) -> usize {
    let least = sessions.iter().copied().min().unwrap_or(0);
    let preferred = processor.map(|processor| processor % sessions.len().max(1));
    let preferred = preferred.filter(|preferred| {
        let count = sessions.get(*preferred).copied().unwrap_or(0);
        count <= least + least / 4 + IMBALANCE_MAX
    });
    preferred.unwrap_or_else(|| sessions.iter().position(|n| *n == least).unwrap_or(0))
}

/// A session's slot on its thread, released on drop.
struct ThreadSlot {
    session_threads: Arc<SessionThreads>,
    thread: usize,
}

impl ThreadSlot {
    fn thread(&self) -> Option<&SessionThread> {
        self.session_threads.session_threads.get(self.thread)
    }
}

impl Drop for ThreadSlot {
    fn drop(&mut self) {
        if let Some(thread) = self.thread() {
            thread.sessions.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The task that runs a session on its thread or on the long-statement pool, and ends when the session
/// migrates. A new task takes over the future and polls it at once, so no wake-up is lost.
struct SessionTask {
    /// Where this task runs.
    place: Place,
    /// `None` when the session has moved.
    slot_and_session: Option<(ThreadSlot, BoxFuture<'static, ()>)>,
}

impl SessionTask {
    /// Starts the task.
    fn run(self) {
        let Some((slot, _)) = &self.slot_and_session else {
            return;
        };
        match (self.place, slot.thread()) {
            (Place::SessionThread, Some(thread)) => drop(thread.handle.clone().spawn(self)),
            _ => Arc::clone(&slot.session_threads.pool).spawn(self),
        }
    }
}

impl Future for SessionTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let here = self.place;
        let Some((_, session)) = &mut self.slot_and_session else {
            return Poll::Ready(());
        };
        let (polled, migrates) = scheduling::poll(here, || session.as_mut().poll(cx));
        if polled.is_pending() && migrates {
            let place = match here {
                Place::SessionThread => Place::Pool,
                Place::Pool => Place::SessionThread,
            };
            let slot_and_session = self.slot_and_session.take();
            Self {
                place,
                slot_and_session,
            }
            .run();
            return Poll::Ready(());
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_session_gets_the_thread_of_its_incoming_cpu_unless_it_is_overloaded() {
        assert_eq!(choose(&[0, 0], Some(1)), 1);
        assert_eq!(choose(&[0, 0], Some(3)), 1, "more processors than threads");
        assert_eq!(choose(&[0, 2], Some(1)), 1);
        assert_eq!(choose(&[0, 3], Some(1)), 0);
        assert_eq!(choose(&[40, 52], Some(1)), 1);
        assert_eq!(choose(&[40, 53], Some(1)), 0);
        assert_eq!(choose(&[2, 1, 1], None), 1);
    }

    /// Echoes each number with a flag for whether it ran on a session thread.
    async fn echo(mut socket: TcpStream) {
        while let Ok(number) = socket.read_u8().await {
            if number % 2 == 0 {
                scheduling::move_to_pool().await;
            }
            let thread = std::thread::current();
            let is_on_session_thread = thread.name() == Some("pontoon-session");
            let written = socket
                .write_all(&[number, u8::from(is_on_session_thread)])
                .await;
            scheduling::return_to_session_thread().await;
            if written.is_err() {
                return;
            }
        }
    }

    /// Sessions on several threads migrate back and forth, with and without pending input.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_migrating_session_loses_no_input() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let session_threads =
            Arc::new(SessionThreads::start(LongThreads::start().unwrap()).unwrap());
        let clients: Vec<_> = (0..8_u8)
            .map(|client| {
                tokio::spawn(async move {
                    let mut socket = TcpStream::connect(address).await.unwrap();
                    for round in 0..200_u8 {
                        // Two pipelined numbers; even ones make the session migrate.
                        let sent = [round, round.wrapping_add(client)];
                        socket.write_all(&sent).await.unwrap();
                        for number in sent {
                            let mut answer = [0; 2];
                            socket.read_exact(&mut answer).await.unwrap();
                            assert_eq!(answer, [number, number % 2]);
                        }
                    }
                })
            })
            .collect();
        for _ in 0..clients.len() {
            let (socket, _) = listener.accept().await.unwrap();
            session_threads.assign(socket, echo);
        }
        for client in clients {
            client.await.unwrap();
        }
        let all_ended = async {
            while Arc::strong_count(&session_threads) > 1 {
                tokio::task::yield_now().await;
            }
        };
        let ended = tokio::time::timeout(std::time::Duration::from_secs(30), all_ended);
        ended.await.expect("every session ends");
        assert!(
            session_threads
                .session_threads
                .iter()
                .all(|thread| thread.sessions.load(Ordering::Relaxed) == 0)
        );
    }
}
