//! Parses YAML 1.2 documents into trees. A syntax error in one document does not hide the errors in the others.
//!
//! The parser accepts less than YAML where YAML is error-prone: no merge keys, no tags except `!!str`, and no booleans
//! except `true` and `false`. The limits below prevent a small text from becoming a large tree.

use std::collections::BTreeMap;

use serde_saphyr::granit_parser::{
    ErrorKind, Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag,
};

use super::FAULTS_MAX;
use super::tree::{PathSegment, SourceEntry, SourceTree, SourceValue, TextPosition, pointer};
use super::type_errors::truncate;
use crate::problem::FieldError;

/// Maximum length of a text in bytes.
pub(super) const BYTES_MAX: usize = 1 << 20;
/// Maximum depth of nested values.
const DEPTH_MAX: u32 = 32;
/// Maximum number of values in one text, including those that aliases repeat.
const VALUES_MAX: usize = 50_000;

/// Number of bytes of text that count as one value if an alias repeats them.
const TEXT_OF_VALUE: usize = 64;

/// An error that is found before any type is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SyntaxError {
    /// Number of the document, from 1.
    pub(crate) document: u32,
    pub(crate) fault: FieldError,
}

/// The documents of a text that are not empty, with their numbers, and the syntax errors.
#[derive(Debug, Default)]
pub(crate) struct DocumentStream {
    pub(crate) documents: Vec<(u32, SourceTree)>,
    pub(crate) flaws: Vec<SyntaxError>,
}

/// Parses all documents of a text.
pub(crate) fn stream(text: &str) -> DocumentStream {
    let mut reader = YamlReader {
        text,
        parser: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        values_left: VALUES_MAX,
        document: 0,
        path: Vec::new(),
        result: DocumentStream::default(),
    };
    if text.len() > BYTES_MAX {
        let position = TextPosition { line: 1, column: 1 };
        let detail = format!("the text has {} bytes, the limit is {BYTES_MAX}", text.len());
        reader.record_error(position, detail, Some("split it into several files".to_owned()));
        return reader.result;
    }
    loop {
        match reader.next_document() {
            Ok(true) => {}
            Ok(false) => break,
            Err(stop) => {
                let ParseError { position, detail, hint, last } = stop;
                reader.record_error(position, detail, hint);
                if last || !reader.parser.proceed_next_document().unwrap_or(false) {
                    break;
                }
            }
        }
    }
    reader.result
}

/// Why the rest of a document cannot be parsed.
struct ParseError {
    position: TextPosition,
    detail: String,
    hint: Option<String>,
    /// Whether the following documents are not parsed either.
    last: bool,
}

impl ParseError {
    fn at(position: TextPosition, detail: impl Into<String>, hint: Option<&str>) -> Self {
        Self { position, detail: detail.into(), hint: hint.map(str::to_owned), last: false }
    }
}

struct YamlReader<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// The values that aliases can repeat, each with its number of values.
    anchors: BTreeMap<usize, (SourceTree, usize)>,
    values_left: usize,
    document: u32,
    /// Path from the root of the document to the value that is being parsed.
    path: Vec<PathSegment>,
    result: DocumentStream,
}

fn text_position(line: usize, column_from_zero: usize) -> TextPosition {
    let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    TextPosition { line: number(line), column: number(column_from_zero).saturating_add(1) }
}

fn position_of(span: &Span) -> TextPosition {
    text_position(span.start.line(), span.start.col())
}

impl<'t> YamlReader<'t> {
    /// Returns the next event that is not a comment, or `None` at the end of the text.
    fn event(&mut self) -> Result<Option<(Event<'t>, Span)>, ParseError> {
        loop {
            match self.parser.next_event() {
                None => return Ok(None),
                Some(Err(error)) => return Err(syntax(&error, self.text)),
                Some(Ok((Event::Comment(..), _))) => {}
                Some(Ok(event)) => return Ok(Some(event)),
            }
        }
    }

    /// Parses one document. Returns false at the end of the text.
    fn next_document(&mut self) -> Result<bool, ParseError> {
        loop {
            let Some((event, _)) = self.event()? else { return Ok(false) };
            match event {
                Event::DocumentStart(..) => break,
                Event::StreamEnd => return Ok(false),
                _ => {}
            }
        }
        self.document += 1;
        self.anchors.clear();
        self.path.clear();
        let Some((event, span)) = self.event()? else { return Ok(false) };
        let (tree, _) = self.value(event, &span, DEPTH_MAX)?;
        if !matches!(tree.value, SourceValue::Null) {
            self.result.documents.push((self.document, tree));
        }
        Ok(true)
    }

    fn record_error(&mut self, position: TextPosition, detail: String, hint: Option<String>) {
        if self.result.flaws.len() >= FAULTS_MAX {
            return;
        }
        let (line, column) = (Some(position.line), Some(position.column));
        let fault = FieldError { pointer: pointer(&self.path), line, column, detail, hint };
        self.result.flaws.push(SyntaxError { document: self.document.max(1), fault });
    }

    /// Parses the value that begins with an event. Returns it with the number of values in it.
    fn value(
        &mut self,
        event: Event<'t>,
        span: &Span,
        depth: u32,
    ) -> Result<(SourceTree, usize), ParseError> {
        let position = position_of(span);
        let Some(depth) = depth.checked_sub(1) else {
            let detail = format!("more than {DEPTH_MAX} levels are nested here");
            return Err(ParseError::at(position, detail, None));
        };
        let (value, anchor, count) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                (scalar(&text, style, tag.as_deref(), position)?, anchor, 1)
            }
            Event::SequenceStart(_, anchor, tag) => {
                check_tag(tag.as_deref(), position)?;
                let (items, count) = self.items(depth)?;
                (SourceValue::List(items), anchor, count)
            }
            Event::MappingStart(_, anchor, tag) => {
                check_tag(tag.as_deref(), position)?;
                let (entries, count) = self.entries(depth)?;
                (SourceValue::Map(entries), anchor, count)
            }
            Event::Alias(id) => return self.expand_alias(id, position),
            _ => return Err(ParseError::at(position, "a value is expected here", None)),
        };
        self.count_values(1, position)?;
        let tree = SourceTree { position, value };
        if anchor != 0 {
            // The aliases need a second copy of the value.
            self.count_values(count, position)?;
            self.anchors.insert(anchor, (tree.clone(), count));
        }
        Ok((tree, count))
    }

    fn expand_alias(
        &mut self,
        id: usize,
        position: TextPosition,
    ) -> Result<(SourceTree, usize), ParseError> {
        let Some((_, count)) = self.anchors.get(&id) else {
            let detail = "this alias is part of the value that it repeats";
            return Err(ParseError::at(position, detail, None));
        };
        let count = *count;
        self.count_values(count, position)?;
        // Each alias copies the whole text, so a long text counts as several values.
        let long = self.anchors.get(&id).map_or(0, |(tree, _)| tree.text_bytes() / TEXT_OF_VALUE);
        self.count_values(long, position)?;
        let value = self.anchors.get(&id).map_or(SourceValue::Null, |(tree, _)| tree.value.clone());
        Ok((SourceTree { position, value }, count + long))
    }

    /// Subtracts values from the limit before they are created.
    fn count_values(&mut self, count: usize, position: TextPosition) -> Result<(), ParseError> {
        let Some(left) = self.values_left.checked_sub(count) else {
            let detail =
                format!("with its aliases expanded, the text has more than {VALUES_MAX} values");
            let hint = Some("replace aliases by their values, or split the file".to_owned());
            return Err(ParseError { position, detail, hint, last: true });
        };
        self.values_left = left;
        Ok(())
    }

    fn items(&mut self, depth: u32) -> Result<(Vec<SourceTree>, usize), ParseError> {
        let (mut items, mut count) = (Vec::new(), 1);
        while let Some((event, span)) = self.event()? {
            if event == Event::SequenceEnd {
                break;
            }
            self.path.push(PathSegment::Index(items.len()));
            let (item, inside) = self.value(event, &span, depth)?;
            self.path.pop();
            items.push(item);
            count += inside;
        }
        Ok((items, count))
    }

    fn entries(&mut self, depth: u32) -> Result<(Vec<SourceEntry>, usize), ParseError> {
        let (mut entries, mut count) = (Vec::new(), 1);
        let mut seen = BTreeMap::new();
        while let Some((event, span)) = self.event()? {
            let at = position_of(&span);
            let key = match event {
                Event::MappingEnd => break,
                Event::Scalar(text, ..) => text.into_owned(),
                _ => return Err(ParseError::at(at, "a key must be a plain text", None)),
            };
            self.path.push(PathSegment::Key(key.clone()));
            if key == "<<" {
                let hint = Some("write the keys here instead");
                return Err(ParseError::at(at, "merge keys (`<<`) are not supported", hint));
            }
            let Some((event, span)) = self.event()? else { break };
            let (value, inside) = self.value(event, &span, depth)?;
            count += inside;
            if let Some(first) = seen.get(&key) {
                let detail =
                    format!("the key `{}` occurs twice, first in line {first}", truncate(&key));
                self.record_error(at, detail, Some("keep one of the two".to_owned()));
            } else {
                seen.insert(key.clone(), at.line);
                entries.push(SourceEntry { key, position: at, value });
            }
            self.path.pop();
        }
        Ok((entries, count))
    }
}

fn check_tag(tag: Option<&Tag>, position: TextPosition) -> Result<(), ParseError> {
    let Some(tag) = tag else { return Ok(()) };
    let detail = format!("the tag `{}` is not supported", tag.original());
    Err(ParseError::at(position, detail, Some("remove the tag")))
}

fn scalar(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
    position: TextPosition,
) -> Result<SourceValue, ParseError> {
    if tag.is_some_and(|tag| tag.is_yaml_core_schema_tag("str")) {
        return Ok(SourceValue::Text(text.to_owned()));
    }
    check_tag(tag, position)?;
    if style != ScalarStyle::Plain {
        return Ok(SourceValue::Text(text.to_owned()));
    }
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => SourceValue::Null,
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => {
            SourceValue::Bool(text.to_owned())
        }
        _ if is_number(text) => SourceValue::Number(text.to_owned()),
        _ => SourceValue::Text(text.to_owned()),
    })
}

/// Returns whether a plain scalar is a number in YAML's core schema.
fn is_number(text: &str) -> bool {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(hex) = text.strip_prefix("0x") {
        return !hex.is_empty() && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    }
    if let Some(octal) = text.strip_prefix("0o") {
        return !octal.is_empty() && octal.bytes().all(|byte| matches!(byte, b'0'..=b'7'));
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if matches!(unsigned, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") {
        return true;
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    digits(&format!("{integer}{fraction}"))
        && digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent))
}

/// Finds a no-break space in the indentation or after the key, in a line or the one above it. Texts that are copied
/// from web pages have them.
fn no_break_space(text: &str, line: usize) -> Option<TextPosition> {
    let mut lines = (1..).zip(text.lines()).take(line).skip(line.saturating_sub(2));
    lines.find_map(|(line, text)| {
        let (before, _) = text.split_once('\u{a0}')?;
        let follows_key = before.split_once(':').is_some_and(|(_, rest)| rest.is_empty());
        let column = u32::try_from(before.chars().count() + 1).ok()?;
        (follows_key || before.trim().is_empty()).then_some(TextPosition { line, column })
    })
}

/// Describes common errors of the YAML parser in plain words. Rare ones keep the text of the parser.
fn syntax(error: &ScanError, text: &str) -> ParseError {
    let marker = error.marker();
    let at = text_position(marker.line(), marker.col());
    if let Some(at) = no_break_space(text, marker.line()) {
        let detail = "this is a no-break space (U+00A0), which YAML does not count as a space";
        return ParseError::at(at, detail, Some("replace it with an ordinary space"));
    }
    let line = text.lines().nth(marker.line().saturating_sub(1)).unwrap_or_default();
    let has_earlier_colon = line.chars().take(marker.col()).any(|character| character == ':');
    match error.kind() {
        ErrorKind::TabInBlockIndentation | ErrorKind::TabNotAllowed => {
            ParseError::at(at, "tabs are not allowed here", Some("indent with spaces"))
        }
        ErrorKind::UnknownAnchor => {
            ParseError::at(at, "this alias repeats an anchor that is not defined above it", None)
        }
        ErrorKind::ExpectedBlockMappingKey | ErrorKind::InvalidIndentation => {
            let hint = Some("align the keys of a block in one column");
            ParseError::at(at, "this line is indented unlike the lines above it", hint)
        }
        ErrorKind::InvalidColonPlacement => {
            let hint = Some("look for an unclosed bracket or quote above");
            ParseError::at(at, "a key is not allowed here", hint)
        }
        // The parser has read the key of this line as the rest of the value in the line above.
        ErrorKind::MappingValueNotAllowed if !has_earlier_colon => {
            let hint = Some("align the keys of a block in one column; also check the line above");
            ParseError::at(at, "this line is indented more than the key above it", hint)
        }
        ErrorKind::MappingValueNotAllowed => {
            let hint = Some("put a text that contains a colon in quotes");
            ParseError::at(at, "unexpected second colon", hint)
        }
        kind => ParseError::at(at, format!("this is not YAML: {kind}"), None),
    }
}
