//! The terminal of a service with `tty`, and the input of one with `stdin_open`. Nothing writes to either, so a shell
//! waits instead of exiting.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer};

use super::{Context as _, Result, folder_of, remove};

/// The terminal that crun has created in a service.
pub(super) struct Terminal {
    pub(super) master: File,
    /// Without it, `poll` would not block after the service has closed its own end.
    _peer: OwnedFd,
}

/// The socket to which crun sends the terminal during a start.
pub(super) struct ConsoleSocket(UnixListener);

impl ConsoleSocket {
    pub(super) fn path(service: &str) -> PathBuf {
        folder_of(service).join("console")
    }

    pub(super) fn bind(service: &str) -> Result<Self> {
        let path = Self::path(service);
        remove(&path)?;
        let listener = UnixListener::bind(&path);
        let socket = listener.and_then(|it| it.set_nonblocking(true).map(|()| Self(it)));
        socket.cannot(format_args!("listen on {}", path.display()))
    }

    /// Returns the terminal. crun must have exited.
    pub(super) fn receive(self) -> io::Result<Terminal> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        recvmsg(self.0.accept()?.0, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?;
        let master = match control.drain().next() {
            Some(RecvAncillaryMessage::ScmRights(mut files)) => files.next(),
            _ => None,
        };
        let master = master.ok_or(io::ErrorKind::UnexpectedEof)?;
        rustix::io::ioctl_fionbio(&master, true)?;
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        Ok(Terminal { _peer: ioctl_tiocgptpeer(&master, flags)?, master: master.into() })
    }
}

/// Returns a pipe that never reaches its end, because its reader is also its writer.
pub(super) fn open_input() -> io::Result<File> {
    let (reader, _writer) = io::pipe()?;
    File::options().read(true).write(true).open(format!("/proc/self/fd/{}", reader.as_raw_fd()))
}
