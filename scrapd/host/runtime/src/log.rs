//! Logs of grains and of the daemon. A log consists of a few files of limited size, named by the offset of their first
//! byte. The oldest file is deleted when a new one begins.
//!
//! For grains, a second file beside each one contains when and in which epoch the text was written. The last lines of
//! each service outlast their file (module `kept`).
//!
//! **Invariant:** offsets count from the first byte ever written, so a reader can continue after the oldest file was
//! deleted.
//!
//! **Never:** change the text of a program.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use scrap_host_os::files::{if_present, ignore_not_found};
use scrap_schema::id::Epoch;
use scrap_schema::time::Timestamp;

use crate::{LogChunk, LogMark};

mod kept;

/// Size of one file in bytes.
const PART: u64 = 1 << 20;
/// Number of bytes by which a file of a grain can grow while it waits for the end of a line.
const LINE_MAX: u64 = 64 << 10;
/// Number of files, which is 3 to 4 MiB of log.
const PARTS: usize = 4;

fn part_path(folder: &Path, offset: u64) -> PathBuf {
    folder.join(format!("log.{offset:016x}"))
}

/// Returns the path of the file with the marks of a part: one line for each, with offset, time and epoch.
fn marks_path(folder: &Path, offset: u64) -> PathBuf {
    folder.join(format!("times.{offset:016x}"))
}

/// Returns the offsets of the existing files, oldest first.
fn part_offsets(folder: &Path) -> io::Result<Vec<u64>> {
    let mut parts = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let offset = name.to_str().and_then(|name| name.strip_prefix("log."));
        parts.extend(offset.and_then(|offset| u64::from_str_radix(offset, 16).ok()));
    }
    parts.sort_unstable();
    Ok(parts)
}

/// Returns whether a folder has a log.
pub(crate) fn exists(folder: &Path) -> bool {
    part_offsets(folder).is_ok_and(|parts| !parts.is_empty())
}

fn open_for_append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Appends to a log.
#[derive(Debug)]
pub struct LogWriter {
    folder: PathBuf,
    file: File,
    begins: u64,
    length: u64,
    marks: Option<MarkWriter>,
}

/// Appends to the marks of one part.
#[derive(Debug)]
struct MarkWriter {
    file: File,
    length: u64,
    last: Option<(Timestamp, Epoch)>,
}

impl LogWriter {
    /// Opens the log at its end.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let begins = part_offsets(folder)?.pop().unwrap_or(0);
        let file = open_for_append(&part_path(folder, begins))?;
        let length = file.metadata()?.len();
        Ok(Self { folder: folder.to_owned(), file, begins, length, marks: None })
    }

    /// Appends bytes. Begins a new file and deletes the oldest ones if necessary.
    ///
    /// # Errors
    /// Returns the error of the operating system. Some of the bytes may have been written.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.size() >= PART {
            self.begin_part()?;
        }
        self.append(bytes)
    }

    /// Appends bytes of a grain, and records when and in which epoch they were written.
    pub(crate) fn write_marked(
        &mut self,
        bytes: &[u8],
        at: Timestamp,
        epoch: Epoch,
    ) -> io::Result<()> {
        if self.size() < PART {
            return self.append_marked(bytes, at, epoch);
        }
        // A file ends with a whole line, so that a kept line is complete.
        let end = match bytes.iter().position(|byte| *byte == b'\n') {
            Some(newline) => newline + 1,
            None if self.size() < PART + LINE_MAX => return self.append_marked(bytes, at, epoch),
            None => 0,
        };
        let (line, rest) = bytes.split_at(end);
        // On a full disk, only the deletion of the oldest file makes room.
        let ended = self.append_marked(line, at, epoch);
        self.begin_part()?;
        self.append_marked(rest, at, epoch).and(ended)
    }

    fn append_marked(&mut self, bytes: &[u8], at: Timestamp, epoch: Epoch) -> io::Result<()> {
        let marked = self.mark(at, epoch);
        self.append(bytes)?;
        marked
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.length = self.length.saturating_add(bytes.len() as u64);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.length.max(self.marks.as_ref().map_or(0, |marks| marks.length))
    }

    fn begin_part(&mut self) -> io::Result<()> {
        let begins = self.begins.saturating_add(self.length);
        self.file = open_for_append(&part_path(&self.folder, begins))?;
        (self.begins, self.length, self.marks) = (begins, 0, None);
        let parts = part_offsets(&self.folder)?;
        let old = parts.len().saturating_sub(PARTS);
        for offset in parts.into_iter().take(old) {
            // A failure must not let the log grow.
            let _ = kept::add_part(&self.folder, offset);
            ignore_not_found(fs::remove_file(marks_path(&self.folder, offset)))?;
            fs::remove_file(part_path(&self.folder, offset))?;
        }
        Ok(())
    }

    fn mark(&mut self, at: Timestamp, epoch: Epoch) -> io::Result<()> {
        let from = self.begins.saturating_add(self.length);
        let mut marks = match self.marks.take() {
            Some(marks) => marks,
            None => {
                let file = open_for_append(&marks_path(&self.folder, self.begins))?;
                let length = file.metadata()?.len();
                MarkWriter { file, length, last: None }
            }
        };
        if marks.last != Some((at, epoch)) {
            let line = format!("{from} {} {}\n", at.0, epoch.0);
            marks.file.write_all(line.as_bytes())?;
            marks.length = marks.length.saturating_add(line.len() as u64);
            marks.last = Some((at, epoch));
        }
        self.marks = Some(marks);
        Ok(())
    }
}

/// Reads part of a log; see [`crate::Runtime::logs`].
///
/// # Errors
/// Returns the error of the operating system.
pub fn read(folder: &Path, from: u64, tail: Option<u32>, limit: usize) -> io::Result<LogChunk> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match read_once(folder, from, tail, limit) {
            // The writer has deleted the oldest file meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound && attempts < 100 => (),
            result => return result,
        }
    }
}

fn read_once(folder: &Path, from: u64, tail: Option<u32>, limit: usize) -> io::Result<LogChunk> {
    let parts = part_offsets(folder)?;
    let first = parts.first().copied().unwrap_or(0);
    let from = match tail {
        None => from,
        Some(lines) => {
            let all = read_from(folder, &parts, first, usize::MAX)?;
            match tail_offset(&all, lines) {
                0 => {
                    let found = all.split_inclusive(|byte| *byte == b'\n').count();
                    let lines = usize::try_from(lines).unwrap_or(usize::MAX);
                    kept::tail_offset(folder, first, lines.saturating_sub(found))?
                }
                offset => first.saturating_add(offset as u64),
            }
        }
    };
    if from < first
        && let Some(chunk) = kept::read(folder, from, first, limit)?
    {
        return Ok(chunk);
    }
    let end = match parts.last() {
        Some(last) => last.saturating_add(fs::metadata(part_path(folder, *last))?.len()),
        None => 0,
    };
    let from = from.max(first).min(end);
    let text = read_from(folder, &parts, from, limit)?;
    if text.is_empty() {
        return Ok(LogChunk { text, next: from, marks: Vec::new() });
    }
    let next = from.saturating_add(text.len() as u64);
    let marks = marks_between(read_marks(folder, &parts, from, next)?, from, next);
    Ok(LogChunk { text, next, marks })
}

fn read_from(folder: &Path, parts: &[u64], from: u64, limit: usize) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    let mut at = from;
    for (number, begins) in parts.iter().enumerate() {
        let ends = parts.get(number + 1).copied().unwrap_or(u64::MAX);
        if ends <= at {
            continue;
        }
        let file = File::open(part_path(folder, *begins))?;
        let length = file.metadata()?.len().min(ends - begins);
        let skip = at.saturating_sub(*begins).min(length);
        let room = limit.saturating_sub(text.len());
        let take = usize::try_from(length - skip).unwrap_or(usize::MAX).min(room);
        let mut piece = vec![0; take];
        file.read_exact_at(&mut piece, skip)?;
        text.append(&mut piece);
        at = begins.saturating_add(length);
    }
    Ok(text)
}

/// Returns all marks of the parts that contain text between two offsets. Parts of the first release have none.
fn read_marks(folder: &Path, parts: &[u64], from: u64, next: u64) -> io::Result<Vec<LogMark>> {
    let mut marks = Vec::new();
    for (number, begins) in parts.iter().enumerate() {
        let ends = parts.get(number + 1).copied().unwrap_or(u64::MAX);
        if ends <= from || *begins >= next {
            continue;
        }
        if let Some(text) = if_present(fs::read_to_string(marks_path(folder, *begins)))? {
            marks.extend(text.lines().filter_map(parse_mark));
        }
    }
    Ok(marks)
}

/// Parses a line. If the disk was full, a line can be incomplete and continue with the next one.
fn parse_mark(line: &str) -> Option<LogMark> {
    let mut fields = line.split(' ');
    let from = fields.next()?.parse().ok()?;
    let at = Timestamp(fields.next()?.parse().ok()?);
    let epoch = Epoch(fields.next()?.parse().ok()?);
    fields.next().is_none().then_some(LogMark { from, at, epoch })
}

/// Returns the marks that apply to the text between two offsets: those in it, and the last one before it.
pub(crate) fn marks_between(
    all: impl IntoIterator<Item = LogMark>,
    from: u64,
    next: u64,
) -> Vec<LogMark> {
    let mut marks = Vec::new();
    if from < next {
        for mark in all.into_iter().filter(|mark| mark.from < next) {
            if mark.from <= from {
                marks.clear();
            }
            marks.push(mark);
        }
    }
    marks
}

/// Returns the offset of the last `lines` lines of a log. A last line without a newline counts as a line.
pub(crate) fn tail_offset(log: &[u8], lines: u32) -> usize {
    let Ok(lines) = usize::try_from(lines) else { return 0 };
    if lines == 0 {
        return log.len();
    }
    let body = log.strip_suffix(b"\n").unwrap_or(log);
    let mut newlines = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    newlines.nth(lines - 1).map_or(0, |(at, _)| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_follows_log_across_rotations() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = LogWriter::open(folder.path()).unwrap();
        let (mut all, mut read_back, mut next) = (Vec::new(), Vec::new(), 0);
        for number in 0..200 {
            let line = format!("{number} {}\n", "x".repeat(40_000));
            writer.write(line.as_bytes()).unwrap();
            all.extend_from_slice(line.as_bytes());
            if number % 7 == 0 {
                writer = LogWriter::open(folder.path()).unwrap();
            }
            let chunk = read(folder.path(), next, None, 1 << 20).unwrap();
            read_back.extend_from_slice(&chunk.text);
            next = chunk.next;
        }
        assert_eq!(read_back.len(), all.len());
        assert!(read_back == all);
        assert_eq!(next, all.len() as u64);
        let oldest = read(folder.path(), 0, None, 10).unwrap();
        assert!(oldest.next > 10, "the oldest part must be deleted");
        let stored = read(folder.path(), 0, None, usize::MAX).unwrap();
        assert!((3 << 20..5 << 20).contains(&stored.text.len()), "{}", stored.text.len());
        assert!(all.ends_with(&stored.text));
    }

    #[test]
    fn read_supports_tail_and_offsets_at_end_of_log() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path(), 7, None, 10).unwrap(), LogChunk::default());
        let mut writer = LogWriter::open(folder.path()).unwrap();
        writer.write(b"one\ntwo\nthree\n").unwrap();
        let tail = read(folder.path(), 0, Some(2), 100).unwrap();
        assert_eq!((tail.text.as_slice(), tail.next), (&b"two\nthree\n"[..], 14));
        let rest = read(folder.path(), 14, None, 100).unwrap();
        assert_eq!((rest.text.as_slice(), rest.next), (&b""[..], 14));
        let beyond = read(folder.path(), 99, None, 100).unwrap();
        assert_eq!(beyond.next, 14);
    }

    #[test]
    fn marks_show_when_text_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = LogWriter::open(folder.path()).unwrap();
        // The first release has written this.
        writer.write(b"old\n").unwrap();
        writer.write_marked(b"one\n", Timestamp(10), Epoch(1)).unwrap();
        writer.write_marked(b"two\n", Timestamp(10), Epoch(1)).unwrap();
        let mut writer = LogWriter::open(folder.path()).unwrap();
        writer.write_marked(b"three\n", Timestamp(30), Epoch(2)).unwrap();
        let marks = |from, limit| {
            let marks = read(folder.path(), from, None, limit).unwrap().marks;
            marks.iter().map(|mark| (mark.from, mark.at.0, mark.epoch.0)).collect::<Vec<_>>()
        };
        assert!(marks(0, 4).is_empty());
        assert_eq!(marks(0, 100), [(4, 10, 1), (12, 30, 2)]);
        assert_eq!(marks(9, 2), [(4, 10, 1)]);
        assert_eq!(marks(13, 100), [(12, 30, 2)]);
        assert!(marks(18, 100).is_empty());
    }

    #[test]
    fn incomplete_marks_are_ignored() {
        let mark = LogMark { from: 12, at: Timestamp(1500), epoch: Epoch(3) };
        assert_eq!(parse_mark("12 1500 3"), Some(mark));
        for line in ["", "12", "12 15", "12 1512 1500 3", "12 1500 312 1500 3"] {
            assert_eq!(parse_mark(line), None, "{line}");
        }
    }

    #[test]
    fn many_marks_begin_a_new_part() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = LogWriter::open(folder.path()).unwrap();
        for at in 0..100_000 {
            writer.write_marked(b".", Timestamp(at), Epoch(1)).unwrap();
        }
        let parts = part_offsets(folder.path()).unwrap();
        assert_eq!(parts.len(), 2);
        let first = read(folder.path(), parts[1], None, 1).unwrap();
        assert_eq!(first.marks.first().map(|mark| mark.from), Some(parts[1]));
    }

    fn check_tail(log: &str, lines: u32, tail: &str) {
        assert_eq!(&log[tail_offset(log.as_bytes(), lines)..], tail, "{lines} of {log:?}");
    }

    #[test]
    fn tail_counts_lines_from_the_end() {
        check_tail("", 3, "");
        check_tail("a\nb\nc\n", 0, "");
        check_tail("a\nb\nc\n", 1, "c\n");
        check_tail("a\nb\nc\n", 2, "b\nc\n");
        check_tail("a\nb\nc\n", 9, "a\nb\nc\n");
        check_tail("a\nb\nc", 1, "c");
        check_tail("a\n\nc", 2, "\nc");
    }
}
