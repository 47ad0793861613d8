//! The keeper, `scrap-keeper`: one small process for each running grain.
//!
//! It starts the grain's program, restarts it, and writes its log. It stops the grain on request or when its lease has
//! expired, even if the daemon is gone. It asks the init of a container to halt in the way that this init supports. If
//! the init has just started and does not handle the request yet, the keeper repeats it.
//!
//! The main thread never waits for the disk; a second thread does all writes. So a disk that stalls does not delay a
//! deadline. The keeper does not use tokio, and it writes nothing while nothing changes.
//!
//! **Invariant:** a keeper holds a lock in the folder of its grain until it ends, and it ends after all processes of
//! the grain. So a grain never has two keepers.
//!
//! **Never:** extend its own deadline.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::ExitCode;

use scrap_host_os::processes::{self, Process};
use scrap_host_os::{clock, priority};

use crate::file_copy;
use crate::log::LogWriter;

mod control_socket;
mod disk;
mod halt;
pub(crate) mod lock;
pub(crate) mod protocol;
mod shared_slot;
pub(crate) mod sigterm;
mod spawn;
mod system;
mod watch;

use disk::Disk;
use lock::Lock;
use protocol::{KeeperOrder, StartReply, socket_path};
use shared_slot::KeeperSlot;
pub(crate) use spawn::TERMINAL;
use watch::Keeper;

/// Entry point of the binary `scrap-keeper`. Without arguments, its standard input must be a socket, from which it
/// reads its order.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next() {
        Some(word) if word == spawn::EXEC_MODE => {
            let _ = spawn::exec_program(arguments);
            ExitCode::from(127)
        }
        Some(word) if word == spawn::TERMINAL => {
            let _ = spawn::exec_in_terminal(arguments);
            ExitCode::from(127)
        }
        Some(word) if word == file_copy::PROGRAM_MODE => {
            file_copy::exit_code(file_copy::run(arguments))
        }
        Some(_) => ExitCode::from(2),
        None => match run_keeper() {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        },
    }
}

fn run_keeper() -> io::Result<()> {
    sigterm::install_handler();
    let daemon = rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?;
    rustix::stdio::dup2_stdin(std::fs::File::open("/dev/null")?)?;
    let mut daemon = UnixStream::from(daemon);
    let mut line = String::new();
    BufReader::new(&daemon).read_line(&mut line)?;
    let order: KeeperOrder = serde_json::from_str(&line)?;
    let (answer, keeper) = match create_keeper(order) {
        Ok(keeper) => (StartReply::Started, Some(keeper)),
        Err(answer) => (answer, None),
    };
    // Ignore errors: a daemon that has ended meanwhile finds this keeper by its record.
    let _ = daemon.write_all(&protocol::encode_line(&answer)?);
    drop(daemon);
    keeper.map_or(Ok(()), Keeper::run)
}

fn create_keeper(order: KeeperOrder) -> Result<Keeper, StartReply> {
    // Take the lock first: a late order of a daemon that no longer exists must not disturb another keeper.
    let lock = Lock::acquire(&order.folder).map_err(|error| {
        let another = error.kind() == io::ErrorKind::WouldBlock;
        let message = if another {
            "another keeper of the grain is running"
        } else {
            "cannot lock its folder"
        };
        StartReply::failed(message)(error)
    })?;
    if order.deadline.is_some_and(|deadline| deadline <= clock::boot_time()) {
        return Err(StartReply::TooLate);
    }
    if !order.data.is_dir() {
        let message = format!("cannot use its data folder {}", order.data.display());
        return Err(StartReply::failed(&message)(rustix::io::Errno::NOENT.into()));
    }
    rustix::process::setsid()
        .map_err(|error| StartReply::failed("cannot create a session")(error.into()))?;
    processes::adopt_orphans()
        .map_err(StartReply::failed("cannot become the parent of orphaned processes"))?;
    let socket = socket_path(&order.folder);
    let _ = std::fs::remove_file(&socket);
    let listener =
        UnixListener::bind(&socket).map_err(StartReply::failed("cannot listen on its socket"))?;
    listener.set_nonblocking(true).map_err(StartReply::failed("cannot listen on its socket"))?;
    let log = LogWriter::open(&order.log).or_else(|_| LogWriter::open(&order.folder));
    let log = log.map_err(StartReply::failed("cannot open the log"))?;
    let disk = Disk::start(&order.folder, order.epoch, log)
        .map_err(StartReply::failed("cannot start a thread"))?;
    // Raise the priority only now, so that the thread that writes the log keeps the ordinary one. Ignore errors:
    // without priority, the guard stops a grain that outlives its lease.
    let _ = priority::raise();
    let boot = processes::boot_id().map_err(StartReply::failed("cannot read the boot id"))?;
    let me = Process::current();
    // Register with the guard before anything of the grain starts.
    let slot = KeeperSlot::claim(&order, me)
        .map_err(StartReply::failed("cannot register with scrap-guard"))?;
    if order.deadline.is_some() && slot.is_registration_closed() {
        slot.release();
        return Err(StartReply::TooLate);
    }
    Keeper::start(order, me, boot, listener, disk, (lock, slot))
}
