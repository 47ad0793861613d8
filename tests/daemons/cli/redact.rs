//! Replaces values that differ between runs by their kind: ids, times, durations, sizes. Everything else stays
//! unchanged.

/// Units of durations and of sizes, as `scrapctl` and the API write them.
const SPANS: [&str; 7] = ["ms", "s", "min", "m", "h", "d", "us"];
const SIZES: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
/// Fields of JSON and YAML with measured numbers.
const MEASURED: [&str; 23] = [
    "lagMs",
    "index",
    "modifyIndex",
    "createdIndex",
    "tookMs",
    "silentMs",
    "downtimeMs",
    "expectedDowntimeMs",
    "windowMs",
    "worstLagMs",
    "cpu",
    "memory",
    "disk",
    "snapshots",
    "seq",
    "score",
    "pending",
    "rounds",
    "rate",
    "oldest",
    "lag_ms",
    "used",
    "newer",
];

/// Which values are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    /// Only the texts that were given.
    Exact,
    /// Ids, times, durations and sizes as well.
    Usual,
    /// Every number that stands alone as well.
    Numbers,
}

/// Fields with guids. YAML quotes a guid that looks like a number.
const GUIDS: [&str; 2] = ["guid", "snapshot"];

/// Texts to replace.
#[derive(Debug, Default)]
pub(crate) struct Redact {
    texts: Vec<(String, String)>,
}

impl Redact {
    /// Replaces this text in every output.
    pub(crate) fn replace(&mut self, text: &str, with: &str) {
        self.texts.push((text.to_owned(), with.to_owned()));
    }

    /// Replaces the values in a text, line by line.
    pub(crate) fn text(&self, text: &str, level: Level) -> String {
        text.lines().map(|line| format!("{}\n", self.line(line, level))).collect()
    }

    /// Replaces the values in one line.
    pub(crate) fn line(&self, line: &str, level: Level) -> String {
        let mut line = line.to_owned();
        for (text, with) in &self.texts {
            line = line.replace(text, with);
        }
        if level == Level::Exact {
            return line;
        }
        // Present usage of a grain or a node.
        let used = line.trim_start().starts_with("cpu ");
        let numbers = used || level == Level::Numbers;
        if let Some(field) = measured(&line) {
            return field;
        }
        let line = without_pending_data(&line);
        shorten_spaces(&replace_words(&line, numbers)).replace("<[span]", "[span]")
    }
}

/// Removes `, 1.8K to send` from the line of a copy. The text is only there between a write and its replication, and
/// the node itself writes to a dataset when it updates the metadata of the grain.
fn without_pending_data(line: &str) -> String {
    let is_pending = |part: &&str| part.strip_suffix(" to send").is_some_and(is_size);
    line.split(", ").filter(|part| !is_pending(part)).collect::<Vec<_>>().join(", ")
}

/// Returns whether a word is a short size, such as `512B` or `1.8K`.
fn is_size(word: &str) -> bool {
    is_number(word.trim_end_matches(['B', 'K', 'M', 'G', 'T']))
}

/// Replaces the number in a line such as `"lagMs": 1234,` or `lagMs: 1234`.
fn measured(line: &str) -> Option<String> {
    let (name, value) = line.split_once(": ")?;
    let bare = name.trim_start().trim_start_matches("- ").trim_matches('"');
    let number = value.trim_end_matches(',').trim_matches(['"', '\'']);
    // Whether the missing data of a copy is known depends on the time of the last measurement.
    let unknown = bare == "pending" && number == "null";
    let guid = GUIDS.contains(&bare) && number.len() == 16;
    let number = MEASURED.contains(&bare) && number.starts_with(|c: char| c.is_ascii_digit());
    let comma = if value.ends_with(',') { "," } else { "" };
    (guid || number || unknown).then(|| format!("{name}: [measured]{comma}"))
}

fn is_word(byte: char) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, '.' | '-' | ':' | '_')
}

/// Replaces words, and numbers together with the unit that follows.
fn replace_words(line: &str, numbers: bool) -> String {
    let mut pieces: Vec<&str> = Vec::new();
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|c| is_word(c) != is_word(first)).unwrap_or(rest.len());
        let (piece, after) = rest.split_at(end);
        pieces.push(piece);
        rest = after;
    }
    let mut text = String::new();
    let mut at = 0;
    while let Some(piece) = pieces.get(at) {
        // A dot or colon at the end of a sentence is not part of its last word.
        let word = piece.trim_end_matches(['.', ':']);
        let tail = piece.get(word.len()..).unwrap_or_default();
        let unit = pieces.get(at + 2).filter(|_| pieces.get(at + 1) == Some(&" "));
        let bare = unit.map(|unit| unit.trim_end_matches(['.', ':']));
        match (kind_of(word), bare) {
            (Some(kind), _) => text.push_str(&format!("[{kind}]{tail}")),
            (None, Some(unit)) if is_number(word) && SPANS.contains(&unit) => {
                text.push_str("[span]");
                at += 2;
            }
            (None, Some(unit)) if is_number(word) && SIZES.contains(&unit) => {
                text.push_str("[size]");
                at += 2;
            }
            // Part of a size: `3/24G` and `2.9/24G` count as equal.
            (None, _) if numbers && is_number(word) && is_share(&pieces, at) => {
                text.push_str("[size]");
            }
            // Usage of a disk in per cent.
            (None, _)
                if is_number(word)
                    && pieces.get(at + 1).is_some_and(|next| next.starts_with("% "))
                    && pieces.get(at + 2) == Some(&"full") =>
            {
                text.push_str("[n]");
            }
            // A number at the beginning of a line is a log index.
            (None, _) if is_number(word) && (numbers || text.trim().is_empty()) => {
                text.push_str(&format!("[n]{tail}"));
            }
            (None, _) if numbers && replace_count(word).is_some() => {
                text.push_str(&replace_count(word).unwrap_or_default());
            }
            (None, _) => text.push_str(piece),
        }
        at += 1;
    }
    text
}

/// Returns whether a slash and a size follow.
fn is_share(pieces: &[&str], at: usize) -> bool {
    let total = pieces.get(at + 2).and_then(|total| replace_count(total));
    pieces.get(at + 1) == Some(&"/") && total.as_deref() == Some("[size]")
}

fn is_number(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_digit())
        && word.chars().all(|c| c.is_ascii_digit() || c == '.')
}

/// Replaces `64G`, and the number in `bob:804`, which is part of a list in one cell.
fn replace_count(word: &str) -> Option<String> {
    if word.strip_suffix(['K', 'M', 'G', 'T']).is_some_and(is_number) {
        return Some("[size]".to_owned());
    }
    let (name, number) = word.rsplit_once(':')?;
    is_number(number).then(|| format!("{name}:[n]"))
}

/// Returns the kind of a word that differs between runs.
fn kind_of(word: &str) -> Option<&'static str> {
    let bytes = word.as_bytes();
    let id = |c: &u8| c.is_ascii_digit() || c.is_ascii_lowercase();
    if bytes.len() == 26 && bytes.iter().all(id) && word.starts_with('0') {
        return Some("id");
    }
    if bytes.len() == 36 && word.matches('-').count() == 4 {
        return Some("request");
    }
    if word.starts_with("test-") && word.matches('-').count() == 3 {
        return Some("key");
    }
    if bytes.len() >= 16 && bytes.iter().all(u8::is_ascii_hexdigit) {
        return Some("hash");
    }
    if word.starts_with("20") && word.contains('T') && word.ends_with('Z') {
        return Some("time");
    }
    let digits = |c: char| c.is_ascii_digit() || c == ':' || c == '.';
    if bytes.len() >= 5 && word.find(':') == Some(2) && word.chars().all(digits) {
        return Some("time");
    }
    if bytes.len() == 10 && word.starts_with("20") && word.matches('-').count() == 2 {
        return Some("date");
    }
    let unit = word.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    if unit.len() < word.len() && SPANS.contains(&unit) {
        return Some("span");
    }
    None
}

/// Reduces the space between columns, because replaced values can change their width.
fn shorten_spaces(line: &str) -> String {
    let indent: String = line.chars().take_while(|c| *c == ' ').collect();
    let mut text = indent.clone();
    let mut spaces = 0;
    for c in line.get(indent.len()..).unwrap_or_default().chars() {
        if c == ' ' {
            spaces += 1;
            continue;
        }
        text.push_str(&" ".repeat(spaces.min(2)));
        spaces = 0;
        text.push(c);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(level: Level, line: &str, expected: &str) {
        assert_eq!(Redact::default().line(line, level), expected);
    }

    #[test]
    fn redaction_replaces_variable_values_with_placeholders() {
        let check = |line, expected| check(Level::Usual, line, expected);
        check("web   running   0.8 s  1.2 MiB", "web  running  [span]  [size]");
        check("at 2026-11-21T02:07:23.085Z: done", "at [time]: done");
        check("operation 01m7xxqgk6eqss63e6a10qg2n3 of web", "operation [id] of web");
        check("  \"lagMs\": 1234,", "  \"lagMs\": [measured],");
        check("  pending: 0B", "  pending: [measured]");
        check("  pending: null", "  pending: [measured]");
        check("  lagMs: null", "  lagMs: null");
        check("took 350ms.", "took [span].");
        check("  \"snapshot\": \"c7d368abcdef0123\",", "  \"snapshot\": [measured],");
        check("  snapshot: '0123456789012345'", "  snapshot: [measured]");
        check("     49  grain book, epoch 4", "     [n]  grain book, epoch 4");
        check("  cpu  1.05 used of 64 cores", "  cpu  [n] used of [n] cores");
        check("  bob   <1 s behind, 1.8K to send", "  bob  [span] behind");
        check(
            "  bob   2 s behind, 3M to send, not reachable",
            "  bob  [span] behind, not reachable",
        );
    }

    #[test]
    fn redaction_keeps_stable_text() {
        let check = |line| check(Level::Usual, line, line);
        check("grain web is on node ada, epoch 2");
        check("  copies: 2");
        check("it waits, nothing to send");
        check("at 127.0.0.1:1 no process listens");
    }

    #[test]
    fn redaction_level_selects_replaced_values() {
        check(Level::Exact, "every 15s  2 copies", "every 15s  2 copies");
        check(Level::Numbers, "every 15s  2 copies", "every [span]  [n] copies");
        check(Level::Numbers, "bob:804,64G", "bob:[n],[size]");
    }
}
