//! Errors of the library. It returns numbers: those of the system, and from 1024 on those of OpenZFS itself.

use rustix::io::Errno;
use scrap_zfs::ZfsFailure;
use thiserror::Error;

/// A failed call: the operation, its target and the reason.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("cannot {work} {on}: {code}")]
pub(super) struct LzcError {
    /// The operation, for example "snapshot" or "receive".
    pub(super) work: &'static str,
    /// The rejected dataset, snapshot or bookmark; the first one if there are several.
    pub(super) on: String,
    /// The reason.
    #[source]
    pub(super) code: LzcErrorCode,
}

/// Result of a call.
pub(super) type Result<T> = std::result::Result<T, LzcError>;

/// Reason of an error. Callers match on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum LzcErrorCode {
    /// A dataset or snapshot, its parent, or a hold does not exist.
    #[error("it does not exist")]
    Missing,
    /// It exists already.
    #[error("it exists already")]
    Exists,
    /// It is in use: by a hold, a clone, a mount or another stream.
    #[error("it is busy")]
    Busy,
    /// This user lacks the permission.
    #[error("permission denied")]
    Denied,
    /// The pool is imported read-only.
    #[error("the pool is read-only")]
    ReadOnly,
    /// The pool is full.
    #[error("there is no space left in the pool")]
    NoSpace,
    /// The quota is used up.
    #[error("its quota is used up")]
    OverQuota,
    /// The target has writes of its own.
    #[error("it was modified since its newest snapshot")]
    Modified,
    /// The stream begins at a snapshot that is not the newest one of the target.
    #[error("its newest snapshot is not the one that the stream begins at")]
    NoBase,
    /// The names of a call belong to different pools, or a snapshot does not belong to the same line.
    #[error("it is of another pool or another line of snapshots")]
    OtherLine,
    /// The stream is truncated.
    #[error("the stream ends too early")]
    Truncated,
    /// The stream does not match its checksum.
    #[error("the stream does not match its checksum")]
    Damaged,
    /// The stream has a feature that this OpenZFS does not support.
    #[error("the stream has a feature that this version of OpenZFS does not support")]
    UnknownFeature,
    /// Earlier streams had large blocks and this one does not, or the other way round.
    #[error("the stream and earlier ones differ in the use of large blocks")]
    LargeBlocks,
    /// There is an unfinished receive, which must be resumed or discarded first.
    #[error("an interrupted receive must be resumed or discarded first")]
    ResumeExists,
    /// The stream is not read any more. Two error numbers mean this, depending on the moment.
    #[error("the stream was stopped: its reader has closed it")]
    Stopped,
    /// A property cannot have this value.
    #[error("a property cannot be set")]
    BadProperty,
    /// The kernel's OpenZFS is too old for the call.
    #[error("this version of OpenZFS does not support it")]
    Unsupported,
    /// OpenZFS rejects the arguments: a name without `@`, or data that is not a stream.
    #[error("the name or the stream is invalid")]
    Invalid,
    /// A name is too long for OpenZFS.
    #[error("the name is too long")]
    TooLong,
    /// A name contains a zero byte, or a text is not UTF-8.
    #[error("the text contains a zero byte")]
    NoText,
    /// A disk fails, or a block cannot be read.
    #[error("I/O error")]
    PoolFails,
    /// The call is not possible now: the pool is suspended, or another operation is running.
    #[error("it is not possible at present: the pool is suspended or busy")]
    Again,
    /// The text is not the token of an interrupted receive.
    #[error("its resume token is invalid")]
    NoToken,
    /// The library has returned neither a list nor an error.
    #[error("the library has returned no list")]
    Lost,
    /// Another error number of OpenZFS.
    #[error("OpenZFS returned {name} ({number})")]
    OpenZfs {
        /// The number, from 1024 on.
        number: i32,
        /// Its name in OpenZFS, without the prefix `ZFS_ERR_`.
        name: &'static str,
    },
    /// Another error number of the system.
    #[error("{}", std::io::Error::from_raw_os_error(*.0))]
    System(i32),
}

/// The error of a wrong checksum: `EINTEGRITY` on FreeBSD, `EBADE` on Linux.
const CHECKSUM: Errno = Errno::from_raw_os_error(if cfg!(target_os = "freebsd") { 97 } else { 52 });

/// The first error number of OpenZFS. Smaller ones are those of the system.
const FIRST: i32 = 1024;
/// Names of OpenZFS's error numbers from [`FIRST`] on. OpenZFS only adds new ones at the end.
const NAMES: [&str; 28] = [
    "CHECKPOINT_EXISTS",
    "DISCARDING_CHECKPOINT",
    "NO_CHECKPOINT",
    "DEVRM_IN_PROGRESS",
    "VDEV_TOO_BIG",
    "IOC_CMD_UNAVAIL",
    "IOC_ARG_UNAVAIL",
    "IOC_ARG_REQUIRED",
    "IOC_ARG_BADTYPE",
    "WRONG_PARENT",
    "FROM_IVSET_GUID_MISSING",
    "FROM_IVSET_GUID_MISMATCH",
    "SPILL_BLOCK_FLAG_MISSING",
    "UNKNOWN_SEND_STREAM_FEATURE",
    "EXPORT_IN_PROGRESS",
    "BOOKMARK_SOURCE_NOT_ANCESTOR",
    "STREAM_TRUNCATED",
    "STREAM_LARGE_BLOCK_MISMATCH",
    "RESILVER_IN_PROGRESS",
    "REBUILD_IN_PROGRESS",
    "BADPROP",
    "VDEV_NOTSUP",
    "NOT_USER_NAMESPACE",
    "RESUME_EXISTS",
    "CRYPTO_NOTSUP",
    "RAIDZ_EXPAND_IN_PROGRESS",
    "ASHIFT_MISMATCH",
    "STREAM_LARGE_MICROZAP",
];

impl LzcErrorCode {
    /// Converts an error number that is not zero.
    pub(super) fn of(number: i32) -> Self {
        if number >= FIRST { Self::of_openzfs(number) } else { Self::of_system(number) }
    }

    fn of_openzfs(number: i32) -> Self {
        let at = usize::try_from(number - FIRST).unwrap_or(usize::MAX);
        match NAMES.get(at).copied() {
            Some("STREAM_TRUNCATED") => Self::Truncated,
            Some("STREAM_LARGE_BLOCK_MISMATCH") => Self::LargeBlocks,
            Some("UNKNOWN_SEND_STREAM_FEATURE") => Self::UnknownFeature,
            Some("BOOKMARK_SOURCE_NOT_ANCESTOR") => Self::OtherLine,
            Some("RESUME_EXISTS") => Self::ResumeExists,
            Some("BADPROP") => Self::BadProperty,
            Some("IOC_CMD_UNAVAIL" | "IOC_ARG_UNAVAIL") => Self::Unsupported,
            Some(name) => Self::OpenZfs { number, name },
            None => Self::OpenZfs { number, name: "an unknown error" },
        }
    }

    fn of_system(number: i32) -> Self {
        match Errno::from_raw_os_error(number) {
            Errno::NOENT | Errno::SRCH => Self::Missing,
            Errno::EXIST => Self::Exists,
            Errno::BUSY => Self::Busy,
            Errno::PERM | Errno::ACCESS => Self::Denied,
            Errno::ROFS => Self::ReadOnly,
            Errno::NOSPC => Self::NoSpace,
            Errno::DQUOT => Self::OverQuota,
            Errno::TXTBSY => Self::Modified,
            Errno::NODEV => Self::NoBase,
            Errno::XDEV => Self::OtherLine,
            Errno::PIPE | Errno::INTR => Self::Stopped,
            Errno::INVAL => Self::Invalid,
            Errno::NAMETOOLONG => Self::TooLong,
            Errno::OPNOTSUPP => Self::Unsupported,
            Errno::IO => Self::PoolFails,
            Errno::AGAIN => Self::Again,
            CHECKSUM => Self::Damaged,
            other => Self::System(other.raw_os_error()),
        }
    }
}

impl LzcError {
    pub(super) fn new(work: &'static str, on: impl Into<String>, code: LzcErrorCode) -> Self {
        Self { work, on: on.into(), code }
    }

    /// Asks the kernel without a lock, because commands can hang on a suspended pool.
    fn is_pool_suspended(&self) -> bool {
        let pool = self.on.split(['/', '@', '#']).next().unwrap_or_default();
        let state = std::fs::read_to_string(format!("/proc/spl/kstat/zfs/{pool}/state"));
        state.is_ok_and(|it| it.trim() == "SUSPENDED")
    }
}

impl From<LzcError> for ZfsFailure {
    fn from(error: LzcError) -> Self {
        use LzcErrorCode as Code;
        let message = error.to_string();
        match error.code {
            Code::Missing => Self::Missing,
            Code::Exists => Self::Exists,
            Code::Again | Code::PoolFails if error.is_pool_suspended() => Self::Suspended(message),
            Code::Busy | Code::Again => Self::Busy(message),
            Code::ReadOnly => Self::ReadOnly(message),
            Code::Denied => Self::Denied(message),
            Code::NoSpace | Code::OverQuota => Self::NoSpace,
            Code::Modified | Code::NoBase => Self::Diverged,
            // The library also reports a stream that ends in its first record as an I/O error.
            Code::Invalid | Code::PoolFails if error.work == "receive" => Self::BadStream(message),
            Code::Truncated
            | Code::Damaged
            | Code::UnknownFeature
            | Code::LargeBlocks
            | Code::NoToken
            | Code::ResumeExists => Self::BadStream(message),
            Code::PoolFails
            | Code::OtherLine
            | Code::Stopped
            | Code::BadProperty
            | Code::Unsupported
            | Code::Invalid
            | Code::TooLong
            | Code::NoText
            | Code::Lost
            | Code::OpenZfs { .. }
            | Code::System(_) => Self::Other(message),
        }
    }
}
