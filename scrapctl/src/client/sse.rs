//! Parses server-sent events from a stream of bytes. No I/O, and memory use is limited.

use std::mem;

use thiserror::Error;

/// Maximum length of a line.
const LINE_BYTES_MAX: usize = 1 << 20;
/// Maximum length of the text of one message.
const DATA_BYTES_MAX: usize = 4 << 20;

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SseMessage {
    /// The event type; empty if it has none.
    pub(crate) event: String,
    /// The text.
    pub(crate) data: String,
    /// The id from which a later stream can continue, if the message has one.
    pub(crate) id: Option<String>,
}

/// A line or message exceeds the limit, which no node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("an event is longer than {0} bytes")]
pub(crate) struct EventTooLong(usize);

/// The state of the parser between two pieces of the stream.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    line: Vec<u8>,
    /// Whether the last byte was a carriage return. A line feed after it belongs to the same line ending.
    after_return: bool,
    event: String,
    data: String,
    has_data: bool,
    id: Option<String>,
}

impl Parser {
    /// Adds received bytes and returns the messages that are now complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<Vec<SseMessage>, EventTooLong> {
        let mut messages = Vec::new();
        for byte in bytes {
            match byte {
                b'\n' if mem::take(&mut self.after_return) => (),
                b'\n' | b'\r' => {
                    self.after_return = *byte == b'\r';
                    let line = mem::take(&mut self.line);
                    messages.extend(self.end_line(&String::from_utf8_lossy(&line))?);
                }
                other => {
                    self.after_return = false;
                    if self.line.len() >= LINE_BYTES_MAX {
                        return Err(EventTooLong(LINE_BYTES_MAX));
                    }
                    self.line.push(*other);
                }
            }
        }
        Ok(messages)
    }

    fn end_line(&mut self, line: &str) -> Result<Option<SseMessage>, EventTooLong> {
        let line = line.trim_start_matches('\u{feff}');
        if line.is_empty() {
            return Ok(self.end_message());
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut self.event),
            "data" => {
                if self.data.len() + value.len() > DATA_BYTES_MAX {
                    return Err(EventTooLong(DATA_BYTES_MAX));
                }
                if mem::replace(&mut self.has_data, true) {
                    self.data.push('\n');
                }
                self.data.push_str(value);
            }
            "id" if !value.contains('\0') => self.id = Some(value.to_owned()),
            // Ignore comments (with an empty field name, such as the heartbeat), `retry`, and fields of newer versions.
            _ => (),
        }
        Ok(None)
    }

    fn end_message(&mut self) -> Option<SseMessage> {
        let event = mem::take(&mut self.event);
        let data = mem::take(&mut self.data);
        let id = self.id.take();
        mem::take(&mut self.has_data).then_some(SseMessage { event, data, id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[(&str, &str, Option<&str>)]) {
        let expected: Vec<SseMessage> = expected
            .iter()
            .map(|(event, data, id)| SseMessage {
                event: (*event).to_owned(),
                data: (*data).to_owned(),
                id: id.map(str::to_owned),
            })
            .collect();
        let parsed_at_once = Parser::default().push(text.as_bytes()).unwrap();
        assert_eq!(parsed_at_once, expected, "whole");
        // The result does not depend on how the network splits the stream.
        for size in 1..text.len().max(2) {
            let mut parser = Parser::default();
            let parts = text.as_bytes().chunks(size);
            let parts: Vec<SseMessage> =
                parts.flat_map(|part| parser.push(part).unwrap()).collect();
            assert_eq!(parts, expected, "in pieces of {size}");
        }
    }

    #[test]
    fn empty_line_ends_message() {
        check("event: node\ndata: {\"a\":1}\nid: 7\n\n", &[("node", "{\"a\":1}", Some("7"))]);
        check("event: node\ndata: unfinished\n", &[]);
    }

    #[test]
    fn parser_accepts_all_line_endings() {
        check(
            "data: a\r\n\r\ndata: b\r\rdata: c\n\n",
            &[("", "a", None), ("", "b", None), ("", "c", None)],
        );
    }

    #[test]
    fn parser_ignores_heartbeats_and_unknown_fields() {
        check(": still here\n\nretry: 10\n\ndata: x\n\n", &[("", "x", None)]);
    }

    #[test]
    fn parser_joins_multiple_data_lines() {
        check("data: a\ndata:b\ndata\n\n", &[("", "a\nb\n", None)]);
    }

    #[test]
    fn id_applies_only_to_its_message() {
        check("id: 4\ndata: a\n\ndata: b\n\n", &[("", "a", Some("4")), ("", "b", None)]);
    }

    #[test]
    fn parser_joins_split_utf8_characters() {
        check("data: größe\n\n", &[("", "größe", None)]);
    }

    #[test]
    fn parser_rejects_line_over_limit() {
        let mut parser = Parser::default();
        let piece = vec![b'x'; LINE_BYTES_MAX];
        assert_eq!(parser.push(&piece), Ok(Vec::new()));
        assert_eq!(parser.push(b"x"), Err(EventTooLong(LINE_BYTES_MAX)));
    }

    #[test]
    fn parser_rejects_message_over_limit() {
        let mut parser = Parser::default();
        let line = format!("data: {}\n", "x".repeat(LINE_BYTES_MAX - 10));
        let ends: Vec<bool> = (0..5).map(|_| parser.push(line.as_bytes()).is_err()).collect();
        assert_eq!(ends, [false, false, false, false, true]);
    }
}
