//! [`LogOutput`]: writes the log on a thread of its own, so that an output that hangs stops no other thread.
//!
//! A caller normally waits until its line is written, so a process that ends loses none. After one wait has timed
//! out, lines are only queued until the output has caught up. Those beyond the queue's limit are dropped.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How long a caller waits for its line to be written.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Bytes of lines that may wait for the output.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Takes whole lines.
#[derive(Default)]
pub(super) struct LogOutput {
    queue: Mutex<LineQueue>,
    has_lines: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct LineQueue {
    bytes: Vec<u8>,
    /// Counts the lines that were queued.
    queued: u64,
    /// Counts those that are written.
    written: u64,
    dropped: u64,
    /// A wait has timed out, and the queue has not been empty since.
    is_behind: bool,
}

impl LogOutput {
    /// Starts the thread that writes to `output`, for the life of the process.
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let log = Arc::new(Self::default());
        let (shared, thread) = (Arc::clone(&log), std::thread::Builder::new());
        thread
            .name("log".into())
            .spawn(move || shared.run(output))?;
        Ok(log)
    }

    fn run(&self, mut output: impl Write) {
        loop {
            let mut queue = self.queue.lock();
            self.has_lines
                .wait_while(&mut queue, |queue| queue.bytes.is_empty());
            let (bytes, queued) = (std::mem::take(&mut queue.bytes), queue.queued);
            let dropped = std::mem::take(&mut queue.dropped);
            drop(queue);
            // There is no other place to report a failure.
            let _ = output.write_all(&bytes);
            if dropped > 0 {
                // The queue is behind, so this does not wait.
                tracing::warn!("{dropped} lines of the log were dropped: its output was blocked");
            }
            let mut queue = self.queue.lock();
            queue.written = queued;
            queue.is_behind &= !queue.bytes.is_empty();
            self.has_written.notify_all();
        }
    }
}

impl Write for &LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = self.queue.lock();
        if queue.is_behind && queue.bytes.len() >= QUEUED_BYTES_MAX {
            queue.dropped += 1;
            return Ok(line.len());
        }
        queue.bytes.extend_from_slice(line);
        queue.queued += 1;
        self.has_lines.notify_one();
        let own = queue.queued;
        let is_waiting = |queue: &mut LineQueue| !queue.is_behind && queue.written < own;
        self.has_written
            .wait_while_for(&mut queue, is_waiting, WAIT_MAX);
        queue.is_behind |= queue.written < own;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_blocked_output_blocks_no_caller_and_gets_the_first_lines_in_order() {
        let (reader, writer) = io::pipe().unwrap();
        let log = LogOutput::start(writer).unwrap();
        let line = |number: usize| format!("{number:1023}");
        let kept = QUEUED_BYTES_MAX / 1_024;
        for number in 0..2 * kept {
            let text = line(number) + "\n";
            (&*log).write_all(text.as_bytes()).unwrap();
        }
        assert!(log.queue.lock().dropped > 0);
        let mut lines = BufReader::new(reader).lines();
        for number in 0..kept {
            assert_eq!(lines.next().unwrap().unwrap(), line(number));
        }
    }
}
