//! The keeper's control socket. It accepts a limited number of connections, each for one line with a request and one
//! with the answer. No client can block the keeper.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};

use super::protocol::{KeeperRequest, LINE_MAX};

/// Maximum number of connections. Further ones are closed.
const CONNECTIONS_MAX: usize = 16;

/// A client of the control socket.
pub(super) struct ControlClient {
    pub(super) stream: UnixStream,
    received: Vec<u8>,
}

/// Result of reading from a client.
pub(super) enum ReadResult {
    /// No complete request yet.
    Incomplete,
    /// A request.
    Request(KeeperRequest),
    /// The client has closed the connection, or has sent invalid data.
    Closed,
}

/// Accepts new connections.
pub(super) fn accept_clients(listener: &UnixListener, clients: &mut Vec<ControlClient>) {
    while let Ok((stream, _)) = listener.accept() {
        if clients.len() < CONNECTIONS_MAX && stream.set_nonblocking(true).is_ok() {
            clients.push(ControlClient { stream, received: Vec::new() });
        }
    }
}

impl ControlClient {
    /// Reads the available data.
    pub(super) fn read_request(&mut self) -> ReadResult {
        let mut buffer = [0; 1024];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return ReadResult::Closed,
                Ok(length) => self.received.extend(buffer.iter().take(length)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return ReadResult::Incomplete;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(_) => return ReadResult::Closed,
            }
            if let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line = self.received.get(..end).unwrap_or_default();
                return serde_json::from_slice(line)
                    .map_or(ReadResult::Closed, ReadResult::Request);
            }
            if self.received.len() > LINE_MAX.min(64 << 10) {
                return ReadResult::Closed;
            }
        }
    }

    /// Returns whether the client has closed the connection and does not wait for an answer.
    pub(super) fn has_disconnected(&mut self) -> bool {
        matches!(self.stream.read(&mut [0]), Ok(0))
    }

    /// Sends the answer. Gives up if the client does not read it.
    pub(super) fn send_response(&mut self, line: &[u8]) {
        // The buffer of a local socket has room for any status. An order can be larger, so the client gets 100 ms to
        // read it.
        let timeout = Some(std::time::Duration::from_millis(100));
        let blocking = self.stream.set_write_timeout(timeout);
        if blocking.and_then(|()| self.stream.set_nonblocking(false)).is_ok() {
            let _ = self.stream.write_all(line);
        }
    }
}
