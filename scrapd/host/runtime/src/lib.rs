//! The interface of the runtimes. A runtime starts and stops the programs of grains, and verifies that a stopped grain
//! has no processes left.
//!
//! **Invariant:** "stopped" means that no process of the grain was found, not that a signal was sent. A grain whose
//! state cannot be determined counts as running.
//!
//! **Never:** start a grain if a newer epoch of it runs, or if its deadline has passed.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

pub use etc_files::set_names;
use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::Usage;
use scrap_schema::api::ServiceRestarts;
pub use scrap_schema::api::Window;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::spec::Limits;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, MilliCpu, Span};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

use crate::file_copy::FileCopy;
pub use crate::terminal::Terminal;
use scrap_host_net::Interface;

pub mod any;
mod error;
mod etc_files;
pub mod file_copy;
pub mod guard;
pub mod jail;
pub mod keeper;
mod keepers;
pub mod log;
#[cfg(target_os = "linux")]
pub mod lxc;
#[cfg(feature = "testing")]
pub mod mem;
mod mounts;
pub mod off;
pub mod process;
mod sandbox;
pub mod secrets;
mod service_action;
pub mod supervised;
mod terminal;

pub(crate) use error::{CauseResult, deadline_passed, memory_in_use, no_console, no_services};
pub use error::{Result, RuntimeCause, RuntimeError};
pub use mounts::{
    DEVICE_FOLDER, Device, IMAGE_FOLDER, Mount, SharedOwners, can_map_owners, device_links,
    forbid_setuid,
};
pub use scrap_schema::api::ServiceActivity as Activity;
pub use service_action::ServiceAction;

/// Parameters of a start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// The grain.
    pub grain: GrainId,
    /// Epoch of this start. [`Runtime::start`] compares it with the epoch that runs.
    pub epoch: Epoch,
    /// Program and arguments. If it is empty, a container starts its own init.
    pub command: Vec<String>,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Directory with the data of the grain. A process has it as working directory; a container has `rootfs` in it as
    /// its root.
    pub data: PathBuf,
    /// Memory limit; zero means none.
    pub memory: Bytes,
    /// Processor time limit; zero means none.
    pub cpu: MilliCpu,
    /// Limit on the number of processes of a program; zero means none. That of a container is in `system`.
    pub pids: u32,
    /// End of the lease. The grain is stopped at this time, even if the daemon does not run, unless [`Runtime::extend`]
    /// has moved the deadline. `None` if the grain needs no lease.
    pub deadline: Option<BootTime>,
    /// Time between the request to end and the kill. [`Runtime::stop`] can override it. At the deadline it is at most
    /// one second.
    pub grace: Span,
    /// Settings of the container. `None` if the grain runs as a process without isolation.
    pub system: Option<System>,
}

/// Settings of a container or a jail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct System {
    /// Host name inside: 1 to 63 characters of `a-z`, `0-9` and `-`, without `-` at either end.
    pub hostname: String,
    /// The user and group ids of the machine that the container uses.
    pub ids: IdRange,
    /// Limit on the number of processes; zero means none.
    pub pids: u32,
    /// Network interface; `None` for loopback only.
    pub interface: Option<Interface>,
    /// Directories of the node, such as that with the secrets.
    pub mounts: Vec<Mount>,
    /// Devices in addition to those that every grain has.
    pub devices: Vec<Device>,
}

/// A grain that runs on this node, or has run here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The grain.
    pub grain: GrainId,
    /// Epoch in which it was started.
    pub epoch: Epoch,
    /// Current state.
    pub state: InstanceState,
    /// Number of restarts after the program had exited.
    pub restarts: u32,
    /// Number of its processes that the kernel has killed for lack of memory. Always 0 on FreeBSD.
    pub oom_kills: u64,
    /// Whether the program has ended several times in a row soon after its start, and has not run for long since.
    pub unstable: bool,
    /// Reason of the last exit, such as `exit status 1` or `signal 9`.
    pub last_exit: Option<String>,
    /// End of the lease, if the grain has one.
    pub deadline: Option<BootTime>,
}

/// Result of [`Runtime::list`].
#[derive(Debug, Default)]
pub struct Listing {
    /// Instances, including those that an earlier daemon has started.
    pub instances: Vec<Instance>,
    /// One error for each grain whose state is unknown. Such a grain may have live processes.
    pub unclear: Vec<RuntimeError>,
}

/// State of an instance. In every state except `Stopped` there can be live processes.
///
/// Keepers send and store these names, also those of other versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceState {
    /// The program runs.
    Running,
    /// The program has exited and is started again after a pause.
    BackingOff,
    /// The instance was asked to stop, or its deadline has passed.
    Stopping,
    /// It was verified that no process is left.
    Stopped,
}

/// How a grain has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOutcome {
    /// All its processes ended when they were asked to, or the grain did not run.
    Ended,
    /// Processes were killed, because they had not ended in time.
    Killed,
}

/// Part of the log of a grain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogChunk {
    /// The bytes as the program wrote them.
    pub text: Vec<u8>,
    /// Offset at which the next part begins.
    pub next: u64,
    /// When the text was written, by offset. There is no mark for text of the first release.
    pub marks: Vec<LogMark>,
}

/// States when the text of a log was written, from an offset on until the next mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogMark {
    /// The offset.
    pub from: u64,
    /// The time.
    pub at: Timestamp,
    /// The epoch in which the grain ran.
    pub epoch: Epoch,
}

/// A program to run inside a grain in addition to the grain's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exec {
    /// The grain; it must be running.
    pub grain: GrainId,
    /// Program and arguments.
    pub command: Vec<String>,
    /// Environment variables in addition to those of the grain.
    pub env: BTreeMap<String, String>,
    /// Size of the terminal to allocate; `None` for pipes.
    pub tty: Option<Window>,
    /// User inside the grain: a name, or a numeric `uid` or `uid:gid`. `None` for the user of the grain's program.
    pub user: Option<String>,
}

/// A program that was started inside a grain.
#[derive(Debug)]
pub struct ExecChild {
    /// The process. It is killed when this is dropped. Without a terminal, stdin, stdout and stderr are pipes.
    pub child: tokio::process::Child,
    /// The terminal, if one was requested. Writes are the input of the program, reads return its output.
    pub terminal: Option<Terminal>,
}

/// State of a service, as the init of the grain reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceState {
    /// Name that the init uses, such as `ssh.service` or `sshd`.
    pub name: String,
    /// State in terms that are the same for all inits.
    pub activity: Activity,
    /// The init's own description, such as `active (running)`.
    pub words: String,
    /// Only the supervisor of an application counts them.
    pub restarts: Option<ServiceRestarts>,
}

impl ServiceState {
    /// Returns a state without restarts.
    pub(crate) fn new(name: &str, activity: Activity, words: &str) -> Self {
        Self { name: name.to_owned(), activity, words: words.to_owned(), restarts: None }
    }
}

/// The program that listens on a TCP port in the network of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    /// No program listens on it.
    NoProgram,
    /// A program of the grain.
    Grain,
    /// Another program. This is possible only if the grain shares the network of its node.
    OtherProgram,
}

/// Connects to a port of this machine, at the first of these addresses that accepts the connection.
pub(crate) async fn connect_from_here(port: u16, addresses: &[IpAddr]) -> CauseResult<TcpStream> {
    let addresses: Vec<SocketAddr> =
        addresses.iter().map(|address| SocketAddr::new(*address, port)).collect();
    let connected = TcpStream::connect(addresses.as_slice()).await;
    connected.map_err(|source| keepers::io_cause(format!("cannot connect to port {port}"), source))
}

/// Operations of a node on the processes of grains.
pub trait Runtime: Send + Sync + 'static {
    /// Returns all instances on this node. If the state of one grain cannot be read, the listing contains an error for
    /// it and the other instances. If the method itself fails, any grain may run.
    fn list(&self) -> impl Future<Output = std::result::Result<Listing, RuntimeCause>> + Send;

    /// Starts the grain. Returns as soon as its program was started, without waiting until it is ready. Does nothing if
    /// the grain already runs in this epoch. If an older epoch runs, it is stopped first, and the stop is verified.
    ///
    /// Returns an error if a newer epoch runs, or if the deadline has passed.
    fn start(&self, order: Start) -> impl Future<Output = Result<()>> + Send;

    /// Asks the grain to end, kills its processes after `grace`, and verifies that none is left. Succeeds if the grain
    /// does not run.
    fn stop(&self, grain: GrainId, grace: Span)
    -> impl Future<Output = Result<StopOutcome>> + Send;

    /// Moves the deadline of every instance that has one, but never to an earlier time. An instance whose deadline has
    /// passed stays stopped. Returns an error for each instance that could not be reached within a second. These do not
    /// delay the others, and may still have their old deadline.
    fn extend(
        &self,
        deadline: BootTime,
    ) -> impl Future<Output = std::result::Result<Vec<RuntimeError>, RuntimeCause>> + Send;

    /// Gives a running instance a deadline. If it already has one, the later one applies. Returns
    /// [`RuntimeCause::NotRunning`] if the instance does not run.
    fn arm(&self, grain: GrainId, deadline: BootTime) -> impl Future<Output = Result<()>> + Send;

    /// Removes the deadline of a running instance. Succeeds if it has none. An instance whose deadline has passed stays
    /// stopped.
    fn disarm(&self, grain: GrainId) -> impl Future<Output = Result<()>> + Send;

    /// Changes the limits of a running grain. They also apply when its program ends and is started again. Does nothing
    /// if the grain does not run, or if this machine cannot limit programs. Zero removes the limit of a program, and
    /// does not change that of a container.
    ///
    /// Returns an error if the grain uses more memory than the new limit, because the kernel would kill processes. Then
    /// the old memory limit stays until the grain uses less and this is called again. Also returns an error for a
    /// program that was started without cgroups.
    fn set_limits(&self, grain: GrainId, limits: Limits)
    -> impl Future<Output = Result<()>> + Send;

    /// Replaces the devices of a running grain. Their names must be those of its start, or lie below them. Does nothing
    /// if the grain does not run, or was started without devices.
    fn set_devices(
        &self,
        _grain: GrainId,
        _devices: &[Device],
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Replaces the shared mounts in [`IMAGE_FOLDER`] of a running container. Fails if it was started without one.
    fn set_images(
        &self,
        grain: GrainId,
        _images: &[Mount],
        _ids: IdRange,
    ) -> impl Future<Output = Result<()>> + Send {
        let cause = no_services();
        std::future::ready(Err(RuntimeError { work: "change the images of", grain, cause }))
    }

    /// Reduces the memory that a Linux container uses to this size, if necessary by killing processes. Its limit stays.
    fn shrink_memory(
        &self,
        _grain: GrainId,
        _size: Bytes,
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Returns the resources that an instance uses.
    fn usage(&self, grain: GrainId) -> impl Future<Output = Result<Usage>> + Send;

    /// Returns the resources that several instances use. Leaves out those that cannot be measured, for example because
    /// they have ended.
    fn usage_of_all(
        &self,
        grains: &[GrainId],
    ) -> impl Future<Output = Vec<(GrainId, Usage)>> + Send {
        async move {
            let mut all = Vec::new();
            for &grain in grains {
                all.extend(self.usage(grain).await.ok().map(|usage| (grain, usage)));
            }
            all
        }
    }

    /// Returns at most `limit` bytes of the log, beginning at offset `from`. If that part was deleted, it begins at the
    /// next byte that is kept, and can have gaps between lines. With `tail`, it begins that many lines before the end
    /// instead. The result is empty if there is nothing new. The log remains readable after a stop until
    /// [`Runtime::forget`], and a new start appends to it.
    fn logs(
        &self,
        grain: GrainId,
        from: u64,
        tail: Option<u32>,
        limit: usize,
    ) -> impl Future<Output = Result<LogChunk>> + Send;

    /// Prepares the data of a container for its start: changes the owners of all files from the ids inside the
    /// container to those of `ids`, so that `0` becomes `ids.base`. The data can also be a copy of another grain's
    /// data, made at any time. Can be interrupted and repeated, and does nothing if it is already done. Never follows
    /// symbolic links. Does nothing for grains that run as processes, and for files that a mount can map.
    fn prepare(
        &self,
        grain: GrainId,
        data: &Path,
        ids: IdRange,
    ) -> impl Future<Output = std::result::Result<(), RuntimeCause>> + Send;

    /// Saves [`Runtime::prepare`] work for the clones of a template. With `_may_share` and idmapped mounts, its files
    /// get the ids of [`IdRange::SHARED`], which its clones keep. Otherwise records their modes and capabilities, which a
    /// change of the owner removes. Returns [`RuntimeCause::NotReady`] if a file has an id that no template can have.
    fn prepare_template(
        &self,
        _template: &Path,
        _may_share: bool,
    ) -> impl Future<Output = std::result::Result<(), RuntimeCause>> + Send {
        std::future::ready(Ok(()))
    }

    /// Runs a program inside the grain, at most until the grain ends.
    fn exec(&self, exec: Exec) -> impl Future<Output = Result<ExecChild>> + Send;

    /// Starts a program that copies files out of a running grain or into it, at most until the grain ends.
    fn copy(
        &self,
        grain: GrainId,
        copy: &FileCopy,
    ) -> impl Future<Output = Result<ExecChild>> + Send;

    /// Copies files while an ordinary program does not run. The caller ensures that the grain does not start meanwhile.
    /// `data` is the folder with its data. Containers return [`RuntimeCause::NotRunning`].
    fn copy_at_rest(
        &self,
        grain: GrainId,
        data: &Path,
        copy: &FileCopy,
    ) -> impl Future<Output = Result<ExecChild>> + Send;

    /// Copies files out of the volume in the folder `data`, or into it. New files get the owner of their folder.
    fn copy_in_volume(
        &self,
        volume: GrainId,
        _data: &Path,
        _copy: &FileCopy,
    ) -> impl Future<Output = Result<ExecChild>> + Send {
        let cause = RuntimeCause::NotRunning;
        std::future::ready(Err(RuntimeError { work: "copy files of", grain: volume, cause }))
    }

    /// Opens the console of a container. It always has a terminal.
    fn console(
        &self,
        grain: GrainId,
        window: Window,
    ) -> impl Future<Output = Result<ExecChild>> + Send;

    /// Suspends all processes of a running grain until [`Runtime::thaw`]. Succeeds if they are already suspended. A
    /// suspended grain can still be stopped, and is still killed at its deadline.
    fn freeze(&self, grain: GrainId) -> impl Future<Output = Result<()>> + Send;

    /// Resumes a suspended grain. Succeeds if it is not suspended.
    fn thaw(&self, grain: GrainId) -> impl Future<Output = Result<()>> + Send;

    /// Returns the services that the init of the grain reports, with their names. Empty if the grain has no init that
    /// manages services.
    fn services(&self, grain: GrainId) -> impl Future<Output = Result<Vec<ServiceState>>> + Send;

    /// Starts, stops or restarts a service through the init of the grain, and waits for the result. `stop_timeout` is
    /// the time that the service itself may take to stop, which extends the time limit.
    fn control_service(
        &self,
        grain: GrainId,
        _service: &str,
        action: ServiceAction,
        _stop_timeout: Span,
    ) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Err(RuntimeError { work: action.work(), grain, cause: no_services() }))
    }

    /// Restarts a service through the init of the grain, and waits until it has started.
    fn restart_service(
        &self,
        grain: GrainId,
        service: &str,
    ) -> impl Future<Output = Result<()>> + Send {
        self.control_service(grain, service, ServiceAction::Restart, Span::from_secs(0))
    }

    /// Returns which program listens on a TCP port in the network of the grain. With a destination, only sockets count
    /// that receive connections to this address. Opens no connection.
    fn listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> impl Future<Output = Result<Listener>> + Send;

    /// Connects to a TCP port from inside the network of the grain, at the first of these addresses that accepts the
    /// connection. So it also reaches programs that accept only connections from `localhost`.
    fn connect(
        &self,
        grain: GrainId,
        port: u16,
        addresses: Vec<IpAddr>,
    ) -> impl Future<Output = Result<TcpStream>> + Send;

    /// Returns whether a package manager is changing a grain. Only dpkg and apt are detected in containers, and only
    /// pkg and freebsd-update in jails.
    fn is_installing(&self, _grain: GrainId) -> impl Future<Output = Result<bool>> + Send {
        std::future::ready(Ok(false))
    }

    /// Deletes the record and the log of a stopped instance. Succeeds if the instance is unknown. Returns
    /// [`RuntimeCause::StillAlive`] if it is not stopped.
    fn forget(&self, grain: GrainId) -> impl Future<Output = Result<()>> + Send;
}
