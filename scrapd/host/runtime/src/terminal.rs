//! Pseudoterminals for interactive programs inside grains.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::unix::pipe;

use crate::Window;

/// The controlling side of a pseudoterminal.
#[derive(Debug)]
pub struct Terminal {
    printed: pipe::Receiver,
    typed: pipe::Sender,
}

impl Terminal {
    /// Opens a terminal of this size. Returns it with the side for the program.
    pub(crate) fn open(window: Window) -> io::Result<(Self, OwnedFd)> {
        let end = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        grantpt(&end)?;
        unlockpt(&end)?;
        let name = ptsname(&end, Vec::new())?;
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let program = rustix::fs::open(&name, flags, Mode::empty())?;
        rustix::io::ioctl_fionbio(&end, true)?;
        let end = File::from(end);
        // These are not pipes, but they are read and written in the same way.
        let typed = pipe::Sender::from_file_unchecked(end.try_clone()?)?;
        let terminal = Self { printed: pipe::Receiver::from_file_unchecked(end)?, typed };
        terminal.resize(window)?;
        Ok((terminal, program))
    }

    /// Changes the size of the terminal. The program receives `SIGWINCH`.
    ///
    /// # Errors
    /// If the operating system returns an error.
    pub fn resize(&self, window: Window) -> io::Result<()> {
        let (ws_row, ws_col) = (window.rows, window.columns);
        Ok(tcsetwinsize(&self.typed, Winsize { ws_row, ws_col, ws_xpixel: 0, ws_ypixel: 0 })?)
    }
}

impl AsyncRead for Terminal {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.printed).poll_read(context, buffer) {
            // All processes have closed the other side. Report this as the end of the stream.
            Poll::Ready(Err(error)) if error.raw_os_error() == Some(Errno::IO.raw_os_error()) => {
                Poll::Ready(Ok(()))
            }
            other => other,
        }
    }
}

impl AsyncWrite for Terminal {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.typed).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
