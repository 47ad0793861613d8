//! State that the daemon, the keepers and the guard of a node share: a memory-mapped file of atomic 64-bit words.
//!
//! Keepers write their grains and the deadlines. The daemon writes its registration and its lease. The guard writes its
//! heartbeat, the number of grains that it had to kill, and which registration it has closed. No process locks the
//! words, so no process can block another one.

mod header;
mod slot;
mod state_file;

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use scrap_host_os::processes::Process;
pub(super) use slot::{GROUP_MAX, Holder, TAG_MAX};
pub(crate) use slot::{GuardSlot, SlotContents};

/// First word of the file. It identifies the format. Every format has its own number.
const MAGIC: u64 = 0x5343_5241_5047_0001;
/// Maximum number of running grains on a node.
const SLOTS: usize = 1024;
const HEAD_WORDS: usize = 128;
const SLOT_WORDS: usize = 64;
const WORDS: usize = HEAD_WORDS + SLOTS * SLOT_WORDS;
const BYTES: usize = WORDS * 8;
/// Maximum number of nodes that are notified of the end of a registration.
pub(super) const PEERS_MAX: usize = 9;
const PEER_WORDS: usize = 4;

/// Offsets of the words in the header.
mod head {
    pub(super) const MAGIC: usize = 0;
    /// Hash of the id of the current boot. A state from an earlier boot is not used.
    pub(super) const MACHINE: [usize; 2] = [1, 2];
    pub(super) const GUARD_PID: usize = 3;
    pub(super) const GUARD_STARTED: usize = 4;
    /// Time of the guard's last heartbeat.
    pub(super) const BEAT: usize = 5;
    /// Privileges that the guard has obtained.
    pub(super) const FLAGS: usize = 6;
    /// Number of allocations since the guard began to watch.
    pub(super) const ALLOCATIONS: usize = 7;
    pub(super) const DAEMON_PID: usize = 8;
    pub(super) const DAEMON_STARTED: usize = 9;
    /// The present registration of the daemon.
    pub(super) const BOOT: usize = 10;
    /// End of the lease.
    pub(super) const LEASE: usize = 11;
    /// The registration that the guard has closed.
    pub(super) const CLOSED: usize = 12;
    pub(super) const KILLS: usize = 13;
    /// Whether the state contains every running grain.
    pub(super) const WHOLE: usize = 14;
    pub(super) const NODE: usize = 15;
    /// First of four words with the token that proves the end of the registration.
    pub(super) const TOKEN: usize = 16;
    /// Watchdog that the guard should use, and the one that it uses.
    pub(super) const WATCHDOG_WANTED: usize = 20;
    pub(super) const WATCHDOG: usize = 21;
    /// Maximum timeout of the watchdog, and its present timeout.
    pub(super) const WATCHDOG_TIMEOUT_MAX: usize = 22;
    pub(super) const WATCHDOG_TIMEOUT: usize = 23;
    /// Number of nodes that the guard notifies, and the first word of their addresses.
    pub(super) const PEERS: usize = 24;
    pub(super) const PEER: usize = 32;
}

/// The mapped state. All instances for the same file share their contents.
#[derive(Debug)]
pub struct SharedState {
    words: &'static [AtomicU64],
    /// Also holds the lock of the guard.
    file: OwnedFd,
    path: PathBuf,
    /// Actual path of the file, which can be in another directory than `path`.
    real: PathBuf,
}

/// Converts a word to a length or a number of items. Returns 0 if it is too large, which only a damaged file causes.
fn to_usize(word: u64) -> usize {
    usize::try_from(word).unwrap_or(0)
}

/// Returns a hash of the id of the current boot, as two words.
fn boot_hash() -> io::Result<[u64; 2]> {
    let id = scrap_host_os::processes::boot_id()?;
    let hash = blake3::hash(id.as_bytes());
    let mut words = [0; 2];
    for (word, bytes) in words.iter_mut().zip(hash.as_bytes().as_chunks().0) {
        *word = u64::from_be_bytes(*bytes);
    }
    Ok(words)
}

/// Removes the shared state of a run directory, including a file in another directory.
pub(super) fn remove(run_dir: &Path) -> io::Result<()> {
    state_file::remove(&SharedState::path(run_dir))
}

impl SharedState {
    /// Returns the path of the shared state of a run directory.
    #[must_use]
    pub fn path(run_dir: &Path) -> PathBuf {
        run_dir.join("guard")
    }

    /// Opens an existing state.
    ///
    /// # Errors
    /// `NotFound` if there is none, or if it has another format, is from an earlier boot or belongs to another user.
    /// Also if the operating system returns an error.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        if file.metadata()?.len() != BYTES as u64 || !state_file::is_owned_and_private(&file)? {
            return Err(io::ErrorKind::NotFound.into());
        }
        let shared_state = Self::map(file, path, std::fs::canonicalize(path)?)?;
        let [one, two] = head::MACHINE;
        if shared_state.get(head::MAGIC) != MAGIC
            || [shared_state.get(one), shared_state.get(two)] != boot_hash()?
        {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(shared_state)
    }

    /// Creates an empty state at `path`. Processes that have opened the previous one continue to use it.
    ///
    /// # Errors
    /// If the operating system returns an error.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let (file, at) = state_file::create(path)?;
        file.set_len(BYTES as u64)?;
        let shared_state = Self::map(file, path, at.clone())?;
        let [one, two] = boot_hash()?;
        shared_state.set(head::MACHINE[0], one);
        shared_state.set(head::MACHINE[1], two);
        shared_state.set(head::MAGIC, MAGIC);
        state_file::install(&at, path)?;
        Ok(shared_state)
    }

    #[expect(unsafe_code, reason = "maps a file that several processes share")]
    fn map(file: File, path: &Path, real: PathBuf) -> io::Result<Self> {
        use rustix::mm::{MapFlags, ProtFlags, mmap};
        let (rights, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED);
        // SAFETY: creates a new mapping of `BYTES` bytes at any address. It is never unmapped.
        let start = unsafe { mmap(std::ptr::null_mut(), BYTES, rights, flags, &file, 0) }?;
        // SAFETY: the mapping has `WORDS` words, begins at a page boundary, and lives as long as the process. Every bit
        // pattern is a valid word, and all processes access the file with atomic operations. No process truncates the
        // file.
        let words = unsafe { std::slice::from_raw_parts(start.cast::<AtomicU64>(), WORDS) };
        Ok(Self { words, file: file.into(), path: path.to_owned(), real })
    }

    fn word(&self, at: usize) -> Option<&AtomicU64> {
        self.words.get(at)
    }

    fn get(&self, at: usize) -> u64 {
        self.word(at).map_or(0, |word| word.load(Ordering::SeqCst))
    }

    fn set(&self, at: usize, value: u64) {
        if let Some(word) = self.word(at) {
            word.store(value, Ordering::SeqCst);
        }
    }

    /// Writes bytes to the words that begin at `at`.
    fn write_bytes(&self, at: usize, bytes: &[u8]) {
        for (index, chunk) in bytes.chunks(8).enumerate() {
            let mut word = [0; 8];
            for (to, from) in word.iter_mut().zip(chunk) {
                *to = *from;
            }
            self.set(at + index, u64::from_le_bytes(word));
        }
    }

    /// Reads `length` bytes from the words that begin at `at`. Uses `buffer`, because the guard must not allocate
    /// memory.
    fn read_bytes<'a>(&self, at: usize, length: usize, buffer: &'a mut [u8]) -> &'a [u8] {
        for (index, chunk) in buffer.chunks_mut(8).enumerate().take(length.div_ceil(8)) {
            for (to, from) in chunk.iter_mut().zip(self.get(at + index).to_le_bytes()) {
                *to = from;
            }
        }
        buffer.get(..length).unwrap_or_default()
    }

    /// Locks the state for this process as its guard. Returns `false` if there is another guard.
    pub(super) fn lock(&self) -> io::Result<bool> {
        match flock(&self.file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(true),
            Err(Errno::WOULDBLOCK) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether a guard holds the lock.
    pub(super) fn is_guarded(&self) -> io::Result<bool> {
        match flock(&self.file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => {
                flock(&self.file, FlockOperation::Unlock)?;
                Ok(false)
            }
            Err(Errno::WOULDBLOCK) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes the state when its guard ends, unless a daemon or a keeper still runs. If `path` refers to another state,
    /// deletes only the file of this one.
    pub(super) fn remove_if_unused(&self) {
        if self.is_replaced() {
            if self.real != self.path {
                let _ = std::fs::remove_file(&self.real);
            }
        } else if !self.has_live_keeper() && !self.daemon().is_some_and(Process::is_alive) {
            let _ = state_file::remove(&self.path);
        }
    }

    /// Returns whether `path` refers to another state than this one, or to none.
    pub(super) fn is_replaced(&self) -> bool {
        let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
        let at_path = rustix::fs::stat(&self.path).map(identity);
        at_path.is_err() || at_path != rustix::fs::fstat(&self.file).map(identity)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use scrap_schema::id::BootId;
    use scrap_schema::time::BootTime;

    use super::*;
    use scrap_host_os::ids::IdRange;
    use scrap_host_os::processes::{ScopeKind, ScopeSelector};

    struct SharedFolder(tempfile::TempDir);

    impl SharedFolder {
        fn path(&self) -> &Path {
            self.0.path()
        }
    }

    impl Drop for SharedFolder {
        fn drop(&mut self) {
            remove(self.path()).unwrap();
        }
    }

    fn shared_state() -> (SharedFolder, SharedState) {
        let folder = SharedFolder(tempfile::tempdir().unwrap());
        let shared_state = SharedState::create(&SharedState::path(folder.path())).unwrap();
        (folder, shared_state)
    }

    const KEEPER: Process = Process { pid: 4711, started: 99 };

    fn entry(deadline: Option<BootTime>) -> SlotContents<'static> {
        let ids = Some(IdRange { base: 1_000_000, count: 65_536 });
        let scope = Some(ScopeSelector { kind: ScopeKind::Cgroup, name: "scrap-x-y", ids });
        SlotContents { keeper: KEEPER, tag: "grain.1.ab", scope, deadline }
    }

    #[test]
    fn slots_are_visible_to_other_processes() {
        let (folder, state) = shared_state();
        let other_handle = SharedState::open(&SharedState::path(folder.path())).unwrap();
        let slot = state.claim(&entry(Some(BootTime(5)))).unwrap();
        let read = other_handle.slots().next().unwrap();
        assert_eq!(read.holder(), Holder::Keeper(KEEPER));
        assert_eq!(read.deadline(), Some(BootTime(5)));
        assert_eq!(read.tag(&mut [0; TAG_MAX]), b"grain.1.ab");
        assert_eq!(read.group(&mut [0; GROUP_MAX]), b"scrap-x-y");
        assert_eq!(read.ids(), Some(IdRange { base: 1_000_000, count: 65_536 }));
        slot.set_deadline(None);
        assert_eq!(read.deadline(), None);
        // Requests for an earlier holder have no effect, because the slot has another one.
        read.release_for(Holder::Keeper(Process { pid: 4712, started: 1 }));
        read.release_for(Holder::Entering(KEEPER.pid));
        assert_eq!(read.holder(), Holder::Keeper(KEEPER));
        read.release_for(Holder::Keeper(KEEPER));
        assert_eq!(read.holder(), Holder::Free);
        state.claim(&entry(None)).unwrap();
        slot.release();
        assert_eq!(read.holder(), Holder::Free);
    }

    #[test]
    fn enter_fails_when_full_or_when_a_name_is_too_long() {
        let (_folder, shared_state) = shared_state();
        for _ in 0..SLOTS {
            shared_state.claim(&entry(None)).unwrap();
        }
        assert_eq!(
            shared_state.claim(&entry(None)).unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
        shared_state.slots().nth(7).unwrap().release();
        shared_state.claim(&entry(None)).unwrap();
        let long = "x".repeat(TAG_MAX + 1);
        let refused = shared_state.claim(&SlotContents { tag: &long, ..entry(None) }).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn only_a_closed_registration_is_over() {
        let (_folder, shared_state) = shared_state();
        assert!(!shared_state.is_registration_closed());
        shared_state.register(3, BootId(8), &[7; 32]);
        assert_eq!((shared_state.node(), shared_state.token()), (3, [7; 32]));
        shared_state.close_registration(BootId(8));
        assert!(shared_state.is_registration_closed() && shared_state.is_closed(BootId(8)));
        shared_state.register(3, BootId(9), &[6; 32]);
        assert!(!shared_state.is_registration_closed() && !shared_state.is_closed(BootId(9)));
        assert!(shared_state.is_closed(BootId(8)));
    }

    #[test]
    fn peers_are_stored_unchanged() {
        let (_folder, shared_state) = shared_state();
        let peers: Vec<SocketAddr> = ["10.1.2.3:7273", "[fd00::1]:9", "[fe80::1%7]:65535"]
            .map(|peer| peer.parse().unwrap())
            .to_vec();
        shared_state.set_peers(&peers);
        let read: Vec<SocketAddr> = (0..9).map_while(|index| shared_state.peer(index)).collect();
        assert_eq!(read, peers);
        shared_state.set_peers(&[]);
        assert_eq!(shared_state.peer(0), None);
    }

    #[test]
    fn lease_is_never_shortened_and_ends_with_its_registration() {
        let (_folder, shared_state) = shared_state();
        shared_state.extend_lease(BootTime(9));
        shared_state.extend_lease(BootTime(4));
        assert_eq!(shared_state.lease(), BootTime(9));
        shared_state.register(3, BootId(8), &[7; 32]);
        assert_eq!(
            shared_state.lease(),
            BootTime::default(),
            "a new registration begins without a lease"
        );
    }

    #[test]
    fn only_one_guard_can_lock_the_state_and_it_detects_a_replacement() {
        let (folder, state) = shared_state();
        let path = SharedState::path(folder.path());
        let other_handle = SharedState::open(&path).unwrap();
        assert!(!other_handle.is_guarded().unwrap());
        assert!(state.lock().unwrap());
        assert!(other_handle.is_guarded().unwrap() && !other_handle.lock().unwrap());
        assert!(!state.is_replaced());
        SharedState::create(&path).unwrap();
        assert!(state.is_replaced());
        std::fs::write(&path, b"short").unwrap();
        assert_eq!(SharedState::open(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
