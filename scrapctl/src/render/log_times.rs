//! Converts the times in a log to the local format.

use scrap_schema::time::Timestamp;

use super::text::LocalClock;

/// Converts the time at the beginning of each line. The text can arrive in any pieces.
#[derive(Debug)]
pub(crate) struct LogTimes {
    clock: LocalClock,
    /// The beginning of a line whose time is not complete yet.
    start: Vec<u8>,
    is_inside_line: bool,
}

impl LogTimes {
    /// Creates a converter for a log that begins with a new line.
    pub(crate) fn new(clock: LocalClock) -> Self {
        Self { clock, start: Vec::new(), is_inside_line: false }
    }

    /// Returns the next piece of the log with local times.
    pub(crate) fn convert(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut text = Vec::with_capacity(piece.len());
        for line in piece.split_inclusive(|byte| *byte == b'\n') {
            if self.is_inside_line {
                text.extend_from_slice(line);
            } else {
                self.start.extend_from_slice(line);
                let is_end = |byte: &u8| b" \n".contains(byte);
                let Some(end) = self.start.iter().position(is_end) else { continue };
                let start = std::mem::take(&mut self.start);
                let (time, rest) = start.split_at(end);
                text.extend_from_slice(self.localize(time).as_bytes());
                text.extend_from_slice(rest);
            }
            self.is_inside_line = !line.ends_with(b"\n");
        }
        text
    }

    fn localize(&self, time: &[u8]) -> String {
        let time = String::from_utf8_lossy(time);
        match time.parse::<Timestamp>() {
            Ok(at) => self.clock.format_time(at),
            // The time of the line is unknown.
            Err(_) => time.into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_converted_in_pieces_of_any_size() {
        let log = "2026-11-20T12:30:00.123Z one two\n- old\npanic\n2026-11-20T12:30:01.000Z \n2026-11-20T12:30:02.000Z 2026-11-20T12:30:02.000Z";
        let zone = jiff::tz::TimeZone::fixed(jiff::tz::offset(2));
        for size in [1, 7, 30, 1000] {
            let mut times = LogTimes::new(LocalClock { now: Timestamp(0), zone: zone.clone() });
            let pieces = log.as_bytes().chunks(size).flat_map(|piece| times.convert(piece));
            assert_eq!(
                String::from_utf8(pieces.collect()).unwrap(),
                "2026-11-20 14:30:00 one two\n- old\npanic\n2026-11-20 14:30:01 \n2026-11-20 14:30:02 2026-11-20T12:30:02.000Z"
            );
        }
    }
}
