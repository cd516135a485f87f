//! [`DiskSensor`]: shows the operations on a store's disk that are under way, and the errors that it has returned.
//!
//! [`DirectorySensor`] has two sources. A *probe* thread writes, syncs and reads one block on each file system of
//! the store, so that an idle node notices too. And the engine marks its own reads and syncs with [`mark`], which
//! finds a single file that hangs. A mark costs two stores to thread-local memory.
//!
//! The marks and the errors are kept for the process, which has one store.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::log_store::evict_from_page_cache;
use rustix::io::Errno;

/// The pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The bytes that a probe writes and reads.
const PROBE_BYTES: usize = 4_096;
/// The name of a probe's file, until it is unlinked right after its creation.
const PROBE_FILE: &str = "probe";
/// How long a process that must end goes on, so that its watchdog can tell the other nodes why.
const LAST_NOTICE_TIME: Duration = Duration::from_millis(600);

/// An operation on the disk that has begun and not ended.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PendingIo {
    /// What it is, such as "a read of the store".
    pub what: String,
    /// Stays the same from one sample to the next only if the operation has made no progress.
    pub progress: (u64, u64),
}

/// The state of a disk at one moment.
#[derive(Clone, Debug, Default)]
pub struct DiskSample {
    /// The operations under way.
    pub pending: Vec<PendingIo>,
    /// An error since the last sample.
    pub error: Option<String>,
    /// Why the process is about to end.
    pub fatal: Option<String>,
}

/// Observes the disk of a store.
pub trait DiskSensor: Send + Sync + 'static {
    /// Takes a sample. Never waits for the disk.
    fn sample(&self) -> DiskSample;
}

/// The sensors that exist in the process.
static SENSORS: AtomicUsize = AtomicUsize::new(0);
/// The last error of the disk that no sample has taken yet.
static ERROR: Mutex<Option<String>> = Mutex::new(None);
static FATAL: Mutex<Option<String>> = Mutex::new(None);
/// The threads that have set a mark.
static THREADS: Mutex<Vec<Weak<ThreadMark>>> = Mutex::new(Vec::new());

thread_local! {
    static MARK: Arc<ThreadMark> = ThreadMark::register();
}

/// What a thread does in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum StoreIo {
    Read = 1,
    /// A read that calls back for each row. The callback may wait for other things than the disk.
    Scan,
    Sync,
}

struct ThreadMark {
    /// The kernel's id of the thread; 0 where there is no `/proc`.
    id: u64,
    /// A [`StoreIo`], or 0.
    io: AtomicU8,
}

impl ThreadMark {
    fn register() -> Arc<Self> {
        #[cfg(target_os = "linux")]
        let id = u64::try_from(rustix::thread::gettid().as_raw_nonzero().get()).unwrap_or(0);
        #[cfg(not(target_os = "linux"))]
        let id = 0;
        let io = AtomicU8::new(0);
        let mark = Arc::new(Self { id, io });
        let mut threads = THREADS.lock();
        threads.retain(|thread| thread.strong_count() > 0);
        threads.push(Arc::downgrade(&mark));
        mark
    }

    /// The thread's operation, if it is blocked in one. The count of its context switches stands for its progress,
    /// so a long sync whose pages complete one by one is not taken for a hang, nor is a thread without a processor.
    fn blocked(&self) -> Option<PendingIo> {
        let io = self.io.load(Ordering::Relaxed);
        if io == 0 {
            return None;
        }
        let status = fs::read_to_string(format!("/proc/self/task/{}/status", self.id)).ok()?;
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name));
            value?.split_whitespace().next()
        };
        // `D` is a wait within the kernel, as for a disk. `S` is any other wait, as for a lock.
        let what = match field("State:")? {
            "D" | "S" if io == StoreIo::Sync as u8 => "a sync of the store",
            "S" if io == StoreIo::Read as u8 => "a read of the store",
            "D" => "a read of the store",
            _ => return None,
        };
        Some(PendingIo {
            what: what.to_owned(),
            progress: (self.id, field("voluntary_ctxt_switches:")?.parse().ok()?),
        })
    }
}

/// Holds the mark that [`mark`] has replaced, and restores it on drop.
pub(crate) struct Marked(u8);

/// Marks the calling thread until the result is dropped, which must happen on this thread.
pub(crate) fn mark(io: StoreIo) -> Marked {
    Marked(replace_mark(io as u8))
}

fn replace_mark(io: u8) -> u8 {
    let replaced = MARK.try_with(|mark| {
        let before = mark.io.load(Ordering::Relaxed);
        mark.io.store(io, Ordering::Relaxed);
        before
    });
    replaced.unwrap_or(0)
}

impl Drop for Marked {
    fn drop(&mut self) {
        replace_mark(self.0);
    }
}

/// Records a failed `action` if the disk is to blame, and not a missing file, its rights or a limit.
pub(crate) fn note_error(action: &str, error: &io::Error) {
    const OTHER_CAUSES: [Errno; 10] = [
        Errno::NOENT,
        Errno::ACCESS,
        Errno::PERM,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::INTR,
        Errno::INVAL,
    ];
    if Errno::from_io_error(error).is_some_and(|errno| !OTHER_CAUSES.contains(&errno)) {
        *ERROR.lock() = Some(format!("could not {action}: {error}"));
    }
}

/// Records why the process ends, and blocks while the other nodes are told.
pub(super) fn note_fatal(message: &str) {
    FATAL.lock().get_or_insert_with(|| message.to_owned());
    if SENSORS.load(Ordering::Relaxed) > 0 {
        std::thread::sleep(LAST_NOTICE_TIME);
    }
}

/// The sensor of a store on disk. Its probes end when it is dropped.
pub(crate) struct DirectorySensor {
    probing: Arc<Mutex<Option<PendingIo>>>,
}

impl DirectorySensor {
    /// Starts probing the file systems of `directories`, each in the first directory that lies on it. Blocks on
    /// the disk.
    pub(crate) fn start(directories: &[PathBuf]) -> io::Result<Self> {
        let mut probes: Vec<Probe> = Vec::new();
        for directory in directories {
            let device = fs::metadata(directory)?.dev();
            if probes.iter().all(|probe| probe.device != device) {
                probes.push(Probe {
                    directory: directory.clone(),
                    device,
                    file: create_unlinked(directory).ok(),
                });
            }
        }
        let probing = Arc::default();
        let shared = Arc::downgrade(&probing);
        let thread = std::thread::Builder::new().name("disk-probe".into());
        thread.spawn(move || run_probes(probes, &shared))?;
        SENSORS.fetch_add(1, Ordering::Relaxed);
        Ok(Self { probing })
    }
}

impl Drop for DirectorySensor {
    fn drop(&mut self) {
        SENSORS.fetch_sub(1, Ordering::Relaxed);
    }
}

impl DiskSensor for DirectorySensor {
    fn sample(&self) -> DiskSample {
        let threads = Vec::from_iter(THREADS.lock().iter().filter_map(Weak::upgrade));
        let blocked = threads.iter().filter_map(|thread| thread.blocked());
        let probe = self.probing.lock().clone();
        DiskSample {
            pending: blocked.chain(probe).collect(),
            error: ERROR.lock().take(),
            fatal: FATAL.lock().clone(),
        }
    }
}

fn run_probes(mut probes: Vec<Probe>, probing: &Weak<Mutex<Option<PendingIo>>>) {
    for round in 0.. {
        std::thread::sleep(PROBE_INTERVAL);
        let Some(probing) = probing.upgrade() else {
            return;
        };
        for probe in &mut probes {
            probe.run(&probing, round);
        }
    }
}

struct Probe {
    directory: PathBuf,
    device: u64,
    /// `None` after an error: the next probe makes a new file.
    file: Option<File>,
}

impl Probe {
    /// Writes and reads a block, and shows each step in `probing`.
    fn run(&mut self, probing: &Mutex<Option<PendingIo>>, round: u64) {
        let path = self.directory.display();
        let begin = |what| {
            let progress = (0, round);
            *probing.lock() = Some(PendingIo { what, progress });
        };
        let mut block = [0; PROBE_BYTES];
        begin(format!("a write to {path}"));
        let file = self.file.take();
        let file = file.map_or_else(|| create_unlinked(&self.directory), Ok);
        let written = file.and_then(|file| {
            file.write_all_at(&block, 0)?;
            file.sync_data().map(|()| file)
        });
        match written {
            Err(error) => note_error(&format!("write to {path}"), &error),
            Ok(file) => {
                begin(format!("a read of {path}"));
                evict_from_page_cache(&file);
                match file.read_exact_at(&mut block, 0) {
                    Err(error) => note_error(&format!("read {path}"), &error),
                    Ok(()) => self.file = Some(file),
                }
            }
        }
        *probing.lock() = None;
    }
}

fn create_unlinked(directory: &Path) -> io::Result<File> {
    let path = directory.join(PROBE_FILE);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    let file = options.open(&path)?;
    fs::remove_file(&path).map(|()| file)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::shell::wait_for;

    #[test]
    fn a_thread_counts_as_blocked_only_while_it_waits_within_a_read() {
        let (send_mark, marks) = mpsc::channel();
        let (wake, woken) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            for io in [StoreIo::Read, StoreIo::Read, StoreIo::Scan] {
                let _marked = mark(io);
                send_mark.send(MARK.with(Arc::clone)).unwrap();
                woken.recv().unwrap()
            }
        });
        let next_wait = || {
            let mark = marks.recv().unwrap();
            let sleeps = || {
                let status = fs::read_to_string(format!("/proc/self/task/{}/status", mark.id));
                status.unwrap().contains("State:\tS")
            };
            assert!(wait_for(Duration::from_secs(60), sleeps));
            let blocked = mark.blocked();
            wake.send(()).unwrap();
            blocked
        };
        let (first, second) = (next_wait().unwrap(), next_wait().unwrap());
        assert_eq!(first.what, "a read of the store");
        assert_ne!(first.progress, second.progress);
        assert_eq!(next_wait(), None, "the callback of a scan may wait");
        thread.join().unwrap();
        let _running = mark(StoreIo::Read);
        assert_eq!(MARK.with(|mark| mark.blocked()), None);
    }
}
