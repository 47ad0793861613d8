//! Additional work of a keeper whose grain is a container. It reads the messages of the program that creates the
//! container, asks the init to halt, and removes the cgroup.

use std::io::{self, PipeReader, PipeWriter, Read};

use rustix::process::WaitStatus;
use scrap_host_os::processes::GrainProcesses;

use super::halt::{self, HaltMethod};
use super::protocol::SystemOrder;
use super::spawn;

/// Maximum length of a line from the program. The rest of a longer line is ignored.
const LINE: usize = 4096;

/// Whether a request to halt was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HaltRequest {
    Sent,
    NotSent,
}

pub(super) struct ContainerState {
    order: SystemOrder,
    messages: PipeReader,
    writer: PipeWriter,
    received: Messages,
    /// Whether the last byte of the console was a carriage return, which is not written to the log yet.
    returned: bool,
}

/// Messages of the program since its start.
#[derive(Debug, Default)]
struct Messages {
    line: Vec<u8>,
    /// How the init of the container has ended.
    end: Option<String>,
    /// The first error message.
    first_error: Option<String>,
}

/// Returns the level and the text of a line.
fn split_message(line: &str) -> Option<(&str, &str)> {
    let level = line.split_ascii_whitespace().nth(3)?;
    let (_, rest) = line.split_once(" - ")?;
    Some((level, rest.split_once(" - ")?.1))
}

/// Parses `Child <77> ended on error (3)` and `Child <77> ended on signal (9)`.
fn parse_exit(message: &str) -> Option<String> {
    let (_, end) = message.strip_prefix("Child <")?.split_once("> ended on ")?;
    let (kind, number) = end.strip_suffix(')')?.split_once(" (")?;
    let number: i32 = number.parse().ok()?;
    match kind {
        "error" => Some(format!("exit status {number}")),
        "signal" => Some(format!("signal {number}")),
        _ => None,
    }
}

impl Messages {
    /// Parses output of the program and returns lines for the grain's log.
    fn parse(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut lines = Vec::new();
        for byte in bytes {
            if *byte != b'\n' {
                if self.line.len() < LINE {
                    self.line.push(*byte);
                }
                continue;
            }
            let line = std::mem::take(&mut self.line);
            let line = String::from_utf8_lossy(&line);
            let Some((level, message)) = split_message(&line) else { continue };
            if let Some(end) = parse_exit(message) {
                self.end = Some(end);
            }
            if level == "ERROR" {
                self.first_error.get_or_insert_with(|| message.to_owned());
                lines.extend_from_slice(format!("container: {message}\n").as_bytes());
            }
        }
        lines
    }
}

impl ContainerState {
    pub(super) fn new(order: SystemOrder) -> io::Result<Self> {
        let (messages, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&messages, true)?;
        Ok(Self { order, messages, writer, received: Messages::default(), returned: false })
    }

    /// Prepares a start of the program. Returns the pipe for its messages.
    pub(super) fn prepare_start(&mut self) -> &PipeWriter {
        self.received = Messages::default();
        &self.writer
    }

    pub(super) fn messages(&self) -> &PipeReader {
        &self.messages
    }

    /// Reads messages of the program and returns lines for the grain's log.
    pub(super) fn read_messages(&mut self) -> Vec<u8> {
        let (mut buffer, mut lines) = ([0; 8192], Vec::new());
        for _ in 0..64 {
            let Ok(length) = self.messages.read(&mut buffer) else { break };
            lines.append(&mut self.received.parse(buffer.get(..length).unwrap_or_default()));
        }
        lines
    }

    /// Returns console output with the line ends of a text file.
    pub(super) fn normalize_line_ends(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut plain = Vec::with_capacity(bytes.len());
        for byte in bytes {
            if self.returned && *byte != b'\n' {
                plain.push(b'\r');
            }
            self.returned = *byte == b'\r';
            if !self.returned {
                plain.push(*byte);
            }
        }
        plain
    }

    /// Returns how the grain has ended, if the program has reported this.
    pub(super) fn exit_reason(&self, status: WaitStatus) -> Option<String> {
        let failed = status.exit_status().is_some_and(|code| code != 0);
        let first_error = self.received.first_error.as_ref().filter(|_| failed);
        let first_error =
            first_error.map(|first_error| format!("cannot be started: {first_error}"));
        self.received.end.clone().or(first_error)
    }

    /// Asks the init to halt. Thaws the container first, because a frozen one does not react.
    pub(super) fn request_halt(&self, grain_processes: &GrainProcesses, tag: &str) -> HaltRequest {
        self.order.scope.group().thaw();
        let Ok(Some(init)) = grain_processes.init() else { return HaltRequest::NotSent };
        let was_sent = match halt::halt_method(init) {
            HaltMethod::Signal(signal) => {
                init.signal(signal);
                true
            }
            HaltMethod::Program => spawn::spawn_detached(&self.order.halt, tag).is_ok(),
            HaltMethod::Inside(words) => {
                let mut command = self.order.inside.clone();
                command.extend(words.iter().map(|word| (*word).to_owned()));
                spawn::spawn_detached(&command, tag).is_ok()
            }
            HaltMethod::Unsupported => false,
        };
        if was_sent { HaltRequest::Sent } else { HaltRequest::NotSent }
    }

    /// Returns how many processes the kernel has killed for lack of memory since the cgroup was created.
    pub(super) fn oom_kills(&self) -> u64 {
        self.order.scope.group().oom_kills().unwrap_or(0)
    }

    /// Removes the cgroup, which must be empty.
    pub(super) fn remove_cgroup(&self) {
        let _ = self.order.scope.group().remove();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_contain_exit_status_and_first_error() {
        let mut received = Messages::default();
        let text = "lxc-start g 2026 INFO     error - ../src/lxc/error.c:f:31 - Child <27> ended on error (3)\n";
        assert_eq!(received.parse(text.as_bytes()), b"");
        assert_eq!(received.end.as_deref(), Some("exit status 3"));
        let (one, two) = "x y z ERROR    start - a.c:b:1 - No - such init\nchild".split_at(20);
        assert_eq!(received.parse(one.as_bytes()), b"");
        assert_eq!(received.parse(two.as_bytes()), b"container: No - such init\n");
        assert_eq!(received.first_error.as_deref(), Some("No - such init"));
        received.parse(b"\nx y z INFO e - a - Child <1> ended on signal (9)\n");
        assert_eq!(received.end.as_deref(), Some("signal 9"));
        received.parse(&[b'x'; 3 * LINE]);
        assert!(received.line.len() <= LINE);
    }
}
