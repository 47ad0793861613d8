//! Closes a connection only after the client has stopped sending (RFC 9112, section 9.6).
//!
//! A response can end before its request, for example if a program does not read its input. If the socket were closed
//! then, the next write of the client would fail, and the client would discard the rest of the response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// How long a client may continue to send.
const LINGER: Duration = Duration::from_secs(5);

/// A stream that returns to its lender when it is dropped.
pub(crate) struct Lent<S>(Option<(S, oneshot::Sender<S>)>);

/// Returns the stream for the HTTP server, and a future that discards further input after the server has dropped it.
pub(crate) fn lend<S: AsyncRead + Unpin>(stream: S) -> (Lent<S>, impl Future<Output = ()>) {
    let (sender, returned) = oneshot::channel::<S>();
    let discard = async move {
        let Ok(mut stream) = returned.await else { return };
        let mut sink = tokio::io::sink();
        let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut stream, &mut sink)).await;
    };
    (Lent(Some((stream, sender))), discard)
}

impl<S> Drop for Lent<S> {
    fn drop(&mut self) {
        if let Some((stream, lender)) = self.0.take() {
            let _ = lender.send(stream);
        }
    }
}

impl<S: Unpin> Lent<S> {
    fn stream(self: Pin<&mut Self>) -> io::Result<Pin<&mut S>> {
        let (stream, _) = self.get_mut().0.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        Ok(Pin::new(stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lent<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Lent<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.as_ref().is_some_and(|(stream, _)| stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}
