//! Handles the requests that the keeper receives through its control socket.

use std::io;
use std::time::Duration;

use scrap_host_os::clock;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::{Keeper, OOM_READING_PAUSE};
use crate::keeper::control_socket::{self, ReadResult};
use crate::keeper::protocol::{self, KeeperRequest, KeeperStatus};

/// Timeout for writing a record. A working disk is faster.
const RECORD_TIMEOUT: Duration = Duration::from_millis(300);

impl Keeper {
    pub(super) fn read_requests(&mut self) {
        control_socket::accept_clients(&self.listener, &mut self.clients);
        for mut client in std::mem::take(&mut self.clients) {
            match client.read_request() {
                ReadResult::Incomplete => self.clients.push(client),
                ReadResult::Closed => (),
                // Ignore these requests if the client has given up. It assumes that they had no effect, and may have
                // decided otherwise since.
                ReadResult::Request(KeeperRequest::Arm { .. } | KeeperRequest::Disarm)
                    if client.has_disconnected() => {}
                ReadResult::Request(request) => {
                    if let Ok(line) = self.run_request(request) {
                        client.send_response(&line);
                    }
                }
            }
        }
    }

    fn run_request(&mut self, request: KeeperRequest) -> io::Result<Vec<u8>> {
        match request {
            KeeperRequest::Order => return protocol::encode_line(&self.order),
            KeeperRequest::Status => {
                if clock::boot_time().since(self.oom_counter.1) >= OOM_READING_PAUSE {
                    self.count_oom_kills();
                }
            }
            KeeperRequest::Note => self.persist_record(),
            KeeperRequest::Extend { deadline } => self.extend(deadline),
            KeeperRequest::Arm { deadline } => self.arm(deadline),
            KeeperRequest::Disarm => self.disarm(),
            KeeperRequest::Stop { grace_ms } => self.stop(Span::from_ms(grace_ms)),
        }
        let (state, unstable) = (self.state(), self.is_unstable());
        protocol::encode_line(&KeeperStatus { state, unstable, ..self.record.status.clone() })
    }

    /// Extends the deadline. A deadline that has passed is never moved, however late the request arrives.
    fn extend(&mut self, deadline: BootTime) {
        if let Some(held) = self.record.status.deadline
            && held > clock::boot_time()
        {
            self.record.status.deadline = Some(held.max(deadline));
            self.slot.set_deadline(self.record.status.deadline);
        }
    }

    /// Sets a deadline if there is none, but not one that has passed, and not after the guard has closed the
    /// registration. The guard closes the registration first and then checks for deadlines. This method sets the
    /// deadline first and then checks the registration. So at least one of them detects a conflict.
    fn arm(&mut self, deadline: BootTime) {
        match self.record.status.deadline {
            None if deadline <= clock::boot_time() => (),
            None => {
                self.slot.set_deadline(Some(deadline));
                if self.slot.is_registration_closed() {
                    self.slot.set_deadline(None);
                } else {
                    self.record.status.deadline = Some(deadline);
                    self.persist_record();
                }
            }
            Some(_) => self.extend(deadline),
        }
    }

    /// Removes the deadline, unless it has passed.
    fn disarm(&mut self) {
        if self.record.status.deadline.is_some_and(|held| held > clock::boot_time()) {
            self.record.status.deadline = None;
            self.slot.set_deadline(None);
            self.persist_record();
        }
    }

    /// Writes the record before the request is answered, because the daemon relies on it if this keeper does not answer
    /// later. Does not wait longer than [`RECORD_TIMEOUT`] if the disk stalls.
    fn persist_record(&mut self) {
        self.queue_record();
        self.disk.flush(Some(RECORD_TIMEOUT));
    }
}
