//! Writes the log of the grain, and reads the output of services and checks.

use std::fmt::Display;
use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::process::Command;

use super::terminal::Terminal;

/// Longer lines are split.
const LINE_MAX: usize = 16 << 10;
/// Number of characters of a line that a status contains.
const SUMMARY_MAX: usize = 200;

/// Writes a line of the supervisor.
pub(super) fn log(text: impl Display) {
    let _ = writeln!(io::stdout(), "scrap | {text}");
}

/// Returns a text as one short line.
pub(super) fn summary(text: &str) -> String {
    let words: Vec<&str> = text.split(|it: char| it.is_control() || it == ' ').collect();
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    words.join(" ").chars().take(SUMMARY_MAX).collect()
}

/// A pipe that outlives the programs that write to it.
pub(super) struct Output {
    reader: PipeReader,
    writer: PipeWriter,
    /// The second source of lines, while a service with `tty` runs.
    pub(super) terminal: Option<Terminal>,
    /// The name under which lines are logged, if they are.
    name: Option<String>,
    line: Vec<u8>,
    /// The last line that was not blank.
    last: Vec<u8>,
}

impl Output {
    pub(super) fn new(name: Option<&str>) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        // Otherwise a program cannot open `/dev/stderr` after it has changed its user.
        rustix::fs::fchmod(&writer, rustix::fs::Mode::from_raw_mode(0o666))?;
        Ok(Self {
            reader,
            writer,
            terminal: None,
            name: name.map(str::to_owned),
            line: Vec::new(),
            last: Vec::new(),
        })
    }

    /// Starts a program that writes to this pipe. The supervisor reaps it.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<rustix::process::Pid> {
        command.stdout(self.writer.try_clone()?).stderr(self.writer.try_clone()?);
        Ok(rustix::process::Pid::from_child(&command.spawn()?))
    }

    /// Returns the files from which it reads.
    pub(super) fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.terminal.iter().map(|it| it.master.as_fd()).chain([self.reader.as_fd()])
    }

    /// Reads at most the capacity of a pipe, so that a service cannot delay the others.
    pub(super) fn read(&mut self) {
        let (mut buffer, mut lines) = ([0; 4096], Vec::new());
        for _ in 0..16 {
            let read = self.sources().find_map(|it| rustix::io::read(it, &mut buffer).ok());
            let Some(length) = read else { break };
            for &byte in buffer.iter().take(length) {
                if byte == b'\n' || self.line.len() >= LINE_MAX {
                    self.end_line(&mut lines);
                }
                if byte != b'\n' {
                    self.line.push(byte);
                }
            }
            let _ = io::stdout().write_all(&lines);
            lines.clear();
        }
    }

    /// Reads the rest of the output of a program that has ended, and returns its last line.
    pub(super) fn finish(&mut self) -> String {
        self.read();
        if !self.line.is_empty() {
            let mut lines = Vec::new();
            self.end_line(&mut lines);
            let _ = io::stdout().write_all(&lines);
        }
        self.terminal = None;
        summary(&String::from_utf8_lossy(&std::mem::take(&mut self.last)))
    }

    fn end_line(&mut self, lines: &mut Vec<u8>) {
        self.line.pop_if(|last| *last == b'\r' && self.terminal.is_some());
        if let Some(name) = &self.name {
            for part in [name.as_bytes(), b" | ", &self.line, b"\n"] {
                lines.extend_from_slice(part);
            }
        }
        if !self.line.trim_ascii().is_empty() {
            std::mem::swap(&mut self.last, &mut self.line);
        }
        self.line.clear();
    }
}
