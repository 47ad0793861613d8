//! Keeps the last lines of each service from the deleted parts of a log, so that a service with much output does not
//! displace the others. A line of a service has the form `NAME | text`.
//!
//! **Invariant:** a kept line has its original offset and time. Between the oldest and the newest line of a service, no
//! line of it is missing.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use scrap_host_os::files::if_present;
use scrap_schema::spec::app::is_service_name;

use super::{parse_mark, part_path, read_marks};
use crate::{LogChunk, LogMark};

/// The file has the lines, each after its mark and a tab.
const FILE: &str = "kept";
/// Maximum number of bytes of the file for one service, and for all of them.
const SERVICE_MAX: usize = 256 << 10;
const TOTAL_MAX: usize = 1 << 20;
/// The usual size of a mark in the file.
const MARK_SIZE: usize = 28;

/// A whole line, and the mark with its offset.
type Line<'a> = (LogMark, &'a [u8]);

fn service_of(line: &[u8]) -> Option<&str> {
    let (name, rest) = line.split_at_checked(line.iter().position(|byte| *byte == b' ')?)?;
    let name = str::from_utf8(name).ok().filter(|_| rest.starts_with(b" | "))?;
    (is_service_name(name) && line.ends_with(b"\n")).then_some(name)
}

fn read_file(folder: &Path) -> io::Result<Vec<u8>> {
    Ok(if_present(fs::read(folder.join(FILE)))?.unwrap_or_default())
}

/// Returns the lines of the file that begin before an offset. It has later ones until their part is deleted.
fn parse(file: &[u8], before: u64) -> impl DoubleEndedIterator<Item = Line<'_>> {
    let lines = file.split_inclusive(|byte| *byte == b'\n').filter_map(|record| {
        let (mark, text) = record.split_at_checked(record.iter().position(|it| *it == b'\t')?)?;
        let text = text.get(1..).filter(|text| text.ends_with(b"\n"))?;
        Some((parse_mark(str::from_utf8(mark).ok()?)?, text))
    });
    lines.filter(move |(mark, _)| mark.from < before)
}

/// Adds the lines of the oldest part, which begins at this offset, and drops those that exceed the limits.
pub(super) fn add_part(folder: &Path, begins: u64) -> io::Result<()> {
    let (part, file) = (fs::read(part_path(folder, begins))?, read_file(folder)?);
    let mut from = begins.saturating_add(part.len() as u64);
    let mut marks = read_marks(folder, &[begins], begins, from)?;
    let added = part.split_inclusive(|byte| *byte == b'\n').rev().filter_map(|text| {
        from = from.saturating_sub(text.len() as u64);
        while marks.pop_if(|mark| mark.from > from).is_some() {}
        Some((LogMark { from, ..*marks.last()? }, text))
    });
    let (lines, sizes) = newest(added.chain(parse(&file, begins).rev()), SERVICE_MAX);
    if lines.is_empty() {
        return Ok(());
    }
    let mut share = SERVICE_MAX;
    while sizes.iter().map(|size| share.min(*size)).sum::<usize>() > TOTAL_MAX {
        share -= share.div_ceil(8);
    }
    let new = folder.join(format!("{FILE}.new"));
    let output = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new);
    let mut output = BufWriter::new(output?);
    for (LogMark { from, at, epoch }, text) in newest(lines.into_iter(), share).0.into_iter().rev()
    {
        write!(output, "{from} {} {}\t", at.0, epoch.0)?;
        output.write_all(text)?;
    }
    output.flush()?;
    fs::rename(new, folder.join(FILE))
}

/// Takes lines, the newest first, until their service has `limit` bytes. Also returns the size of all lines of each
/// service.
fn newest<'a>(lines: impl Iterator<Item = Line<'a>>, limit: usize) -> (Vec<Line<'a>>, Vec<usize>) {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    let fits = |(_, text): &Line<'a>| {
        service_of(text).is_some_and(|service| {
            let size = sizes.entry(service).or_default();
            *size = size.saturating_add(text.len() + MARK_SIZE);
            *size <= limit
        })
    };
    (lines.filter(fits).collect(), sizes.into_values().collect())
}

/// Returns the offset of the last `count` kept lines before the offset `first`, at which the parts begin.
pub(super) fn tail_offset(folder: &Path, first: u64, count: usize) -> io::Result<u64> {
    let file = read_file(folder)?;
    Ok(parse(&file, first).rev().take(count).last().map_or(first, |(mark, _)| mark.from))
}

/// Returns at most `limit` bytes of the kept lines between the offsets `from` and `first`, or `None` if there are none.
pub(super) fn read(
    folder: &Path,
    from: u64,
    first: u64,
    limit: usize,
) -> io::Result<Option<LogChunk>> {
    let (file, mut found) = (read_file(folder)?, None);
    for (mark, text) in parse(&file, first) {
        let skip = usize::try_from(from.saturating_sub(mark.from)).unwrap_or(usize::MAX);
        let Some(rest) = text.get(skip..).filter(|rest| !rest.is_empty()) else { continue };
        let begins = from.max(mark.from);
        let chunk = found.get_or_insert(LogChunk { next: begins, ..LogChunk::default() });
        let taken = rest.len().min(limit.saturating_sub(chunk.text.len()));
        if taken == 0 {
            break;
        }
        chunk.marks.push(LogMark { from: chunk.text.len() as u64, ..mark });
        chunk.text.extend(rest.iter().take(taken));
        chunk.next = begins.saturating_add(taken as u64);
    }
    // The marks of a chunk count as if its text had no gaps.
    if let Some(LogChunk { text, next, marks }) = &mut found {
        let begins = next.saturating_sub(text.len() as u64);
        marks.iter_mut().for_each(|mark| mark.from = mark.from.saturating_add(begins));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::Epoch;
    use scrap_schema::time::Timestamp;

    use super::super::{LogWriter, read};
    use super::*;

    /// Writes in pieces that end within lines, as the keeper does.
    fn write(folder: &Path, at: i64, text: &str) {
        let mut writer = LogWriter::open(folder).unwrap();
        for piece in text.as_bytes().chunks(50_001) {
            writer.write_marked(piece, Timestamp(at), Epoch(1)).unwrap();
        }
    }

    /// Returns lines of 1,000 bytes.
    fn lines(service: &str, numbers: std::ops::Range<usize>) -> String {
        let width = 996 - service.len();
        numbers.map(|number| format!("{service} | {number:0width$}\n")).collect()
    }

    fn read_all(folder: &Path, mut from: u64, limit: usize) -> String {
        let mut text = Vec::new();
        loop {
            let chunk = read(folder, from, None, limit).unwrap();
            assert!(chunk.text.len() <= limit);
            if chunk.text.is_empty() {
                return String::from_utf8(text).unwrap();
            }
            text.extend(chunk.text);
            from = chunk.next;
        }
    }

    fn select(log: &str, service: &str) -> String {
        log.split_inclusive('\n').filter(|it| service_of(it.as_bytes()) == Some(service)).collect()
    }

    #[test]
    fn lines_of_quiet_services_outlast_those_of_a_chatty_one() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        write(folder, 1, "db | ready\nno service\n");
        write(folder, 2, &lines("web", 0..2000));
        write(folder, 3, "scrap | db is healthy\n");
        write(folder, 4, &lines("web", 2000..12_000));
        let log = read_all(folder, 0, 60_001);
        let web = log.strip_prefix("db | ready\nscrap | db is healthy\n").unwrap();
        assert!((3 << 20..5 << 20).contains(&web.len()), "{}", web.len());
        assert!(web == lines("web", 12_000 - web.len() / 1000..12_000));

        let chunk = read(folder, 0, None, 40).unwrap();
        let marks = chunk.marks.iter().map(|it| (it.from + 40 - chunk.next, it.at.0));
        assert_eq!(Vec::from_iter(marks), [(0, 1), (11, 3), (33, 4)]);
        // An offset from before the deletion stays valid.
        assert!(read_all(folder, 5, 60_001) == log[5..]);
        assert!(read_all(folder, 11, 60_001) == log[11..]);
        let all: Vec<&str> = log.split_inclusive('\n').collect();
        for count in [0, 1, all.len() - 3, all.len() - 1, all.len(), all.len() + 1] {
            let from = read(folder, 0, Some(count.try_into().unwrap()), 0).unwrap().next;
            let expected = all[all.len().saturating_sub(count)..].concat();
            assert!(read_all(folder, from, 1 << 20) == expected, "{count}");
        }
    }

    #[test]
    fn many_services_share_a_limited_file() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        write(folder, 1, "quiet | once\n");
        for number in 0..20 {
            write(folder, 2, &lines(&format!("s{number}"), 0..500));
        }
        assert!(read_file(folder).unwrap().len() <= TOTAL_MAX);
        let log = read_all(folder, 0, 1 << 20);
        assert!(log.starts_with("quiet | once\n"));
        for service in (0..20).map(|number| format!("s{number}")) {
            let own = select(&log, &service);
            assert!(own.len() >= 50_000 && lines(&service, 0..500).ends_with(&own), "{service}");
        }
    }
}
