//! The lines of one service in the log of an application. They have the form `NAME | text`.

/// Selects the lines of one service from a stream.
#[derive(Debug)]
pub struct ServiceFilter {
    prefix: String,
    /// Whether a time and a space come before the name.
    has_times: bool,
    /// The beginning of an incomplete line.
    rest: Vec<u8>,
}

impl ServiceFilter {
    /// Creates a filter. With `has_times`, each line begins with a time and a space.
    #[must_use]
    pub fn new(service: &str, has_times: bool) -> Self {
        Self { prefix: format!("{service} | "), has_times, rest: Vec::new() }
    }

    /// Returns whether a line belongs to the service.
    #[must_use]
    pub fn accepts(&self, line: &[u8]) -> bool {
        let text = line.splitn(1 + usize::from(self.has_times), |byte| *byte == b' ').last();
        text.is_some_and(|text| text.starts_with(self.prefix.as_bytes()))
    }

    /// Returns the lines of the service that these bytes complete.
    pub fn select(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut selected = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = LINE_MAX.saturating_sub(self.rest.len());
            let text = piece.strip_suffix(b"\n");
            self.rest.extend(text.unwrap_or(piece).iter().take(room));
            if text.is_some() {
                if self.accepts(&self.rest) {
                    selected.append(&mut self.rest);
                    selected.push(b'\n');
                }
                self.rest.clear();
            }
        }
        selected
    }
}

/// Limits the memory for a grain that writes no newline. The supervisor splits lines far below this length.
const LINE_MAX: usize = 1 << 20;
