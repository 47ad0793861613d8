//! Formats short texts: escaped strings, sizes, ages, times and colours.

use std::fmt::Display;
use std::ops::RangeInclusive;

use anstyle::{AnsiColor, Style};
use scrap_schema::api::WaitingView;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

/// The colours and characters that an output supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Theme {
    /// Whether colours are used.
    pub(crate) color: bool,
    /// Whether characters beyond ASCII are used.
    pub(crate) utf8: bool,
}

/// The meaning of a text, which determines its colour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tone {
    /// No special meaning.
    #[default]
    Plain,
    /// Healthy or successful.
    Good,
    /// Needs attention.
    Warn,
    /// Failed or lost.
    Bad,
    /// Less important.
    Dim,
    /// A heading or a name.
    Strong,
}

impl Theme {
    /// Returns the text in the colour of a tone.
    pub(crate) fn paint(self, tone: Tone, text: &str) -> String {
        let color = |color: AnsiColor| Style::new().fg_color(Some(color.into()));
        let style = match tone {
            Tone::Plain => return text.to_owned(),
            Tone::Good => color(AnsiColor::Green),
            Tone::Warn => color(AnsiColor::Yellow),
            Tone::Bad => color(AnsiColor::Red).bold(),
            Tone::Dim => Style::new().dimmed(),
            Tone::Strong => Style::new().bold(),
        };
        if self.color { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }

    /// Returns the line with the title of an object or of a section.
    pub(crate) fn heading(self, title: &str) -> String {
        self.paint(Tone::Strong, title) + "\n"
    }

    /// Returns the arrow between a source and a target.
    pub(crate) fn arrow(self) -> &'static str {
        if self.utf8 { "→" } else { "->" }
    }

    /// Returns the sign for an empty value.
    pub(crate) fn dash(self) -> &'static str {
        if self.utf8 { "–" } else { "-" }
    }

    /// Returns the sign for a finished step.
    pub(crate) fn tick(self) -> &'static str {
        if self.utf8 { "✓" } else { "+" }
    }

    /// Returns the sign for a failed step.
    pub(crate) fn cross(self) -> &'static str {
        if self.utf8 { "✗" } else { "x" }
    }

    /// Returns the sign for a step in progress.
    pub(crate) fn dots(self) -> &'static str {
        if self.utf8 { "…" } else { "..." }
    }

    /// Returns the sign for an estimate.
    pub(crate) fn about(self) -> &'static str {
        if self.utf8 { "≈" } else { "about" }
    }
}

/// The current time and the time zone of the user.
#[derive(Debug, Clone)]
pub(crate) struct LocalClock {
    /// The current time.
    pub(crate) now: Timestamp,
    /// The time zone.
    pub(crate) zone: jiff::tz::TimeZone,
}

impl LocalClock {
    /// Returns a time such as `2026-11-21 02:54:30`.
    pub(crate) fn format_time(&self, at: Timestamp) -> String {
        match jiff::Timestamp::from_millisecond(at.0) {
            Ok(moment) => moment
                .to_zoned_datetime(self.zone.clone())
                .strftime("%Y-%m-%d %H:%M:%S")
                .to_string(),
            Err(_) => at.to_string(),
        }
    }

    /// Parses a time that a user has typed, and returns all moments of its day, its minute or its second.
    pub(crate) fn parse_time(&self, text: &str) -> Option<RangeInclusive<Timestamp>> {
        Timestamp::parse_period(text, self.now, &self.zone)
    }

    /// Escapes a sentence from the cluster as [`clean`] does, and converts the times in it to the local format.
    pub(crate) fn localize(&self, text: &str) -> String {
        Timestamp::replace_in(&clean(text), |at| self.format_time(at))
    }

    /// Returns the time since a moment, such as `3 min ago`.
    pub(crate) fn ago(&self, at: Timestamp) -> String {
        format!("{} ago", self.now.since(at).rounded())
    }

    /// Returns both forms, such as `2026-11-21 02:54:30 (3 min ago)`.
    pub(crate) fn time_and_ago(&self, at: Timestamp) -> String {
        format!("{} ({})", self.format_time(at), self.ago(at))
    }

    /// Returns the time since a moment for a table, such as `3m`.
    pub(crate) fn age(&self, at: Timestamp) -> String {
        short_span(self.now.since(at).ms())
    }
}

/// A text with the details of an object, one on each line.
pub(crate) trait Fields {
    /// Adds an indented line with a name and a value.
    fn field(&mut self, name: &str, value: impl Display);

    /// Adds such a line if there is a value.
    fn optional_field(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.field(name, value);
        }
    }
}

impl Fields for String {
    fn field(&mut self, name: &str, value: impl Display) {
        self.push_str(&format!("  {name:<12}{value}\n"));
    }
}

/// Escapes text from the cluster, so that it is safe for a terminal and stays on one line. Replaces control characters,
/// invisible characters, and those that change the direction of writing.
pub(crate) fn clean(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => clean.push_str("\\n"),
            '\t' => clean.push_str("\\t"),
            character if is_unsafe(character) => clean.extend(character.escape_unicode()),
            character => clean.push(character),
        }
    }
    clean
}

/// Returns whether a character can affect the terminal or is invisible.
pub(crate) fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// Escapes the unsafe characters in JSON text without changing its value. The JSON writer escapes only those below
/// U+0020.
/// Others can only occur inside strings, where an escape has the same meaning.
pub(crate) fn clean_json(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => clean.push(character),
            character if is_unsafe(character) => {
                let mut units = [0; 2];
                for unit in character.encode_utf16(&mut units) {
                    clean.push_str(&format!("\\u{unit:04x}"));
                }
            }
            character => clean.push(character),
        }
    }
    clean
}

/// Returns a time span for a table: `<1s`, `9s`, `3m`, `2h`, `5d`.
pub(crate) fn short_span(ms: u64) -> String {
    match ms {
        0..=999 => "<1s".to_owned(),
        1_000..=119_999 => format!("{}s", ms / 1000),
        120_000..=7_199_999 => format!("{}m", ms / 60_000),
        7_200_000..=172_799_999 => format!("{}h", ms / 3_600_000),
        _ => format!("{}d", ms / 86_400_000),
    }
}

/// Returns a time span for a sentence: `9 s`, `3 min`.
pub(crate) fn span(ms: u64) -> String {
    Span::from_ms(ms).rounded()
}

/// Returns a size for a table: `38M`, `1.2G`.
pub(crate) fn short_size(size: Bytes) -> String {
    let (number, unit) = short_parts(size);
    format!("{number}{unit}")
}

fn short_parts(size: Bytes) -> (String, &'static str) {
    const UNITS: [(&str, u64); 4] =
        [("T", 1 << 40), ("G", 1 << 30), ("M", 1 << 20), ("K", 1 << 10)];
    // The size from which the next smaller unit would need four digits.
    let unit = UNITS.into_iter().find(|(_, unit)| size.get() >= unit / 1024 * 1000);
    let Some((name, unit)) = unit else { return (size.get().to_string(), "B") };
    let tenths = (u128::from(size.get()) * 10 + u128::from(unit) / 2) / u128::from(unit);
    let number = match (tenths / 10, tenths % 10) {
        (whole, 0) => whole.to_string(),
        (whole @ 0..=9, tenth) => format!("{whole}.{tenth}"),
        (whole, tenth) => (whole + u128::from(tenth >= 5)).to_string(),
    };
    (number, name)
}

/// Returns the used and the total size: `38/256M`, `410M/1G`.
pub(crate) fn used_and_total(used: Bytes, all: Bytes) -> String {
    let ((number, unit), (_, all_unit)) = (short_parts(used), short_parts(all));
    let unit = if unit == all_unit || number == "0" { "" } else { unit };
    format!("{number}{unit}/{}", short_size(all))
}

/// Returns a number with its noun: `1 grain`, `3 grains`.
pub(crate) fn count(number: impl TryInto<u64>, one: &str) -> String {
    let number = number.try_into().unwrap_or(u64::MAX);
    if number == 1 { format!("1 {one}") } else { format!("{number} {one}s") }
}

/// Returns a number of cores with its unit.
pub(crate) fn cores(cpu: MilliCpu) -> String {
    if cpu == MilliCpu(1_000) { "1 core".to_owned() } else { format!("{cpu} cores") }
}

/// Returns names or other values on one line, separated by commas.
pub(crate) fn join_names(names: impl IntoIterator<Item = impl ToString>) -> String {
    names.into_iter().map(|name| name.to_string()).collect::<Vec<_>>().join(", ")
}

/// Returns labels on one line.
pub(crate) fn labels(labels: &scrap_schema::spec::Labels) -> String {
    let pairs = labels.iter().map(|(key, value)| format!("{}={}", clean(key), clean(value)));
    pairs.collect::<Vec<_>>().join(",")
}

/// Returns what is waiting, with the reason and the hint, as indented lines.
pub(crate) fn waiting(waiting: &WaitingView, clock: &LocalClock, theme: Theme) -> String {
    let subject = clean(&waiting.subject);
    let mut text = theme.paint(Tone::Warn, "waiting");
    text.push_str(&format!(": {subject}: {}\n", clock.localize(&waiting.reason)));
    if let Some(hint) = &waiting.hint {
        text.push_str(&self::hint(&clock.localize(hint), theme));
    }
    text
}

/// Returns the line `  hint: …`.
pub(crate) fn hint(hint: &str, theme: Theme) -> String {
    format!("  {} {}\n", theme.paint(Tone::Strong, "hint:"), clean(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_escapes_control_characters() {
        assert_eq!(clean("a\x1b[31mb\x07"), "a\\u{1b}[31mb\\u{7}");
        assert_eq!(clean("two\nlines\tand\u{9b}1m"), "two\\nlines\\tand\\u{9b}1m");
        assert_eq!(clean("abc\u{202e}txt.exe"), "abc\\u{202e}txt.exe");
        assert_eq!(clean("größe → ok"), "größe → ok");
    }

    #[test]
    fn json_stays_the_same_value() {
        let value = serde_json::json!({"a": "x\u{9b}y\u{202e}\u{1b}"});
        let text = clean_json(&serde_json::to_string_pretty(&value).unwrap());
        assert!(text.is_ascii(), "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
    }

    #[test]
    fn timestamps_in_text_use_local_format() {
        let clock = LocalClock { now: Timestamp(0), zone: jiff::tz::TimeZone::UTC };
        let text =
            "kept until 2026-11-28T03:50:46.177Z: ada, (2026-11-28T03:50:46Z)  at 2026-11-28";
        let message = "kept until 2026-11-28 03:50:46: ada, (2026-11-28T03:50:46Z)  at 2026-11-28";
        assert_eq!(clock.localize(text), message);
    }

    #[test]
    fn sizes_are_short() {
        let check = |bytes, text| assert_eq!(short_size(Bytes(bytes)), text);
        check(0, "0B");
        check(999, "999B");
        check(1 << 10, "1K");
        check(1536, "1.5K");
        check(38 << 20, "38M");
        check((1 << 30) - 1, "1G");
        check(1 << 30, "1G");
        check(1_288_490_189, "1.2G");
        check(13 << 40, "13T");
    }

    #[test]
    fn used_of_uses_unit_of_total() {
        assert_eq!(used_and_total(Bytes(38 << 20), Bytes(256 << 20)), "38/256M");
        assert_eq!(used_and_total(Bytes(410 << 20), Bytes(1 << 30)), "410M/1G");
        assert_eq!(used_and_total(Bytes(0), Bytes(1 << 30)), "0/1G");
    }

    #[test]
    fn spans_are_short() {
        let all = [0, 999, 1_000, 119_999, 120_000, 7_200_000, 172_800_000].map(short_span);
        assert_eq!(all, ["<1s", "<1s", "1s", "119s", "2m", "2h", "2d"]);
    }

    #[test]
    fn typed_time_names_its_whole_day_minute_or_second() {
        let zone = jiff::tz::TimeZone::fixed(jiff::tz::offset(2));
        // In this time zone, it is 2026-11-20 14:30.
        let clock = LocalClock { now: "2026-11-20T12:30:00Z".parse().unwrap(), zone };
        for (text, expected) in [
            ("14:00", Some(("2026-11-20T12:00:00.000Z", 59_999))),
            ("14:30", Some(("2026-11-20T12:30:00.000Z", 59_999))),
            ("14:29:59", Some(("2026-11-20T12:29:59.000Z", 999))),
            ("15:00", Some(("2026-11-19T13:00:00.000Z", 59_999))),
            ("2026-11-18", Some(("2026-11-17T22:00:00.000Z", 86_399_999))),
            ("2026-11-18 09:15", Some(("2026-11-18T07:15:00.000Z", 59_999))),
            ("2026-11-18T09:15+01:00", Some(("2026-11-18T08:15:00.000Z", 59_999))),
            ("2026-11-18T09:15:30", Some(("2026-11-18T07:15:30.000Z", 999))),
            ("2026-11-18T09:15:30Z", Some(("2026-11-18T09:15:30.000Z", 0))),
            ("2026-11-18 09", None),
            ("25:00", None),
            ("a:b", None),
        ] {
            let found = clock
                .parse_time(text)
                .map(|it| (it.start().to_string(), it.end().0 - it.start().0));
            assert_eq!(
                found,
                expected.map(|(first, rest_ms)| (first.to_owned(), rest_ms)),
                "{text}"
            );
        }
    }
}
