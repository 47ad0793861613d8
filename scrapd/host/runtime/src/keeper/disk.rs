//! Writes the log of the grain and the record of the keeper in a separate thread. So a disk that stalls does not
//! prevent the keeper from enforcing a deadline or from receiving a later one.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use scrap_host_os::clock;
use scrap_schema::id::Epoch;
use scrap_schema::time::Timestamp;

use super::protocol::{self, Fsync, InstanceRecord};
use crate::log::LogWriter;

/// Number of log bytes that may wait for the disk. When it is reached, the keeper reads no more output of the program.
const LOG_MAX: usize = 256 << 10;
/// Stack size of the thread, which only writes files.
const STACK: usize = 256 << 10;

/// Data that waits for the disk.
#[derive(Default)]
struct WriteQueue {
    log: Vec<u8>,
    /// When the first of these bytes arrived.
    log_since: Timestamp,
    /// The newest record. It replaces an older one that was not written yet.
    record: Option<(InstanceRecord, Fsync)>,
    /// Whether the thread is writing data that it has taken from here.
    busy: bool,
}

impl WriteQueue {
    fn is_idle(&self) -> bool {
        self.log.is_empty() && self.record.is_none() && !self.busy
    }
}

#[derive(Default)]
struct Shared {
    queue: Mutex<WriteQueue>,
    changed: Condvar,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, WriteQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Handle of the writing thread.
pub(super) struct Disk {
    shared: Arc<Shared>,
}

impl Disk {
    /// Starts the thread. All output is of this epoch.
    pub(super) fn start(folder: &Path, epoch: Epoch, log: LogWriter) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let (folder, thread_shared) = (folder.to_owned(), Arc::clone(&shared));
        let thread = std::thread::Builder::new().name("disk".to_owned()).stack_size(STACK);
        thread.spawn(move || write_loop(&thread_shared, &folder, epoch, log))?;
        Ok(Self { shared })
    }

    /// Returns whether there is room for more log output.
    pub(super) fn has_room(&self) -> bool {
        self.shared.queue().log.len() < LOG_MAX
    }

    /// Appends to the log.
    pub(super) fn log(&self, bytes: &[u8]) {
        let mut queue = self.shared.queue();
        if queue.log.is_empty() {
            queue.log_since = clock::wall();
        }
        queue.log.extend_from_slice(bytes);
        drop(queue);
        self.shared.changed.notify_all();
    }

    /// Queues the record for writing. A pending request for an fsync remains in effect.
    pub(super) fn queue_record(&self, record: &InstanceRecord, stable: Fsync) {
        let mut queue = self.shared.queue();
        let before = queue.record.take().map(|(_, stable)| stable);
        let stable = if before == Some(Fsync::Yes) { Fsync::Yes } else { stable };
        queue.record = Some((record.clone(), stable));
        drop(queue);
        self.shared.changed.notify_all();
    }

    /// Waits until everything is written, or until `limit` has passed. Without a limit it waits as long as it takes.
    pub(super) fn flush(&self, limit: Option<Duration>) {
        let (queue, changed) = (self.shared.queue(), &self.shared.changed);
        let is_pending = |queue: &mut WriteQueue| !queue.is_idle();
        match limit {
            Some(limit) => drop(changed.wait_timeout_while(queue, limit, is_pending)),
            None => drop(changed.wait_while(queue, is_pending)),
        }
    }
}

/// Writes queued data until the process ends.
fn write_loop(shared: &Shared, folder: &Path, epoch: Epoch, mut log: LogWriter) {
    let mut queue = shared.queue();
    loop {
        queue.busy = false;
        if queue.is_idle() {
            shared.changed.notify_all();
            queue = shared.changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
            continue;
        }
        let (lines, record) = (std::mem::take(&mut queue.log), queue.record.take());
        let since = queue.log_since;
        queue.busy = true;
        drop(queue);
        // Ignore errors: a full disk must not affect the grain. Without a record, the daemon can ask the keeper.
        if !lines.is_empty() {
            let _ = log.write_marked(&lines, since, epoch);
        }
        if let Some((record, stable)) = record {
            let _ = protocol::write_record(folder, &record, stable);
        }
        queue = shared.queue();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_returns_when_all_lines_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let log = LogWriter::open(folder.path()).unwrap();
        let disk = Disk::start(folder.path(), Epoch(1), log).unwrap();
        disk.flush(None);
        for _ in 0..100 {
            disk.log(b"line\n");
        }
        disk.flush(None);
        let message = crate::log::read(folder.path(), 0, None, 1 << 20).unwrap();
        assert_eq!(message.text, b"line\n".repeat(100));
    }
}
