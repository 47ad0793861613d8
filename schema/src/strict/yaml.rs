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
        values: 0,
        document: 0,
        path: Vec::new(),
        result: DocumentStream::default(),
    };
    if text.len() > BYTES_MAX {
        let position = TextPosition { line: 1, column: 1 };
        let detail = format!("the text has {} bytes, the limit is {BYTES_MAX}", text.len());
        reader.record_error(position.fault(detail).with_hint("split it into several files"));
        return reader.result;
    }
    loop {
        match reader.next_document() {
            Ok(true) => {}
            Ok(false) => break,
            Err(fault) => {
                reader.record_error(fault);
                if reader.values > VALUES_MAX
                    || !reader.parser.proceed_next_document().unwrap_or(false)
                {
                    break;
                }
            }
        }
    }
    reader.result
}

struct YamlReader<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// The values that aliases can repeat, each with its number of values.
    anchors: BTreeMap<usize, (SourceTree, usize)>,
    /// Number of values so far. Above the limit, no further document is parsed.
    values: usize,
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
    fn event(&mut self) -> Result<Option<(Event<'t>, Span)>, FieldError> {
        loop {
            match self.parser.next_event() {
                None => return Ok(None),
                Some(Err(error)) => return Err(syntax(&error, self.text)),
                Some(Ok((Event::Comment { .. }, _))) => {}
                Some(Ok(event)) => return Ok(Some(event)),
            }
        }
    }

    /// Parses one document. Returns false at the end of the text.
    fn next_document(&mut self) -> Result<bool, FieldError> {
        loop {
            let Some((event, _)) = self.event()? else { return Ok(false) };
            match event {
                Event::DocumentStart { .. } => break,
                Event::StreamEnd { .. } => return Ok(false),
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

    /// Records an error at the value that is being parsed.
    fn record_error(&mut self, fault: FieldError) {
        if self.result.flaws.len() >= FAULTS_MAX {
            return;
        }
        let fault = FieldError { pointer: pointer(&self.path), ..fault };
        self.result.flaws.push(SyntaxError { document: self.document.max(1), fault });
    }

    /// Parses the value that begins with an event. Returns it with the number of values in it.
    fn value(
        &mut self,
        event: Event<'t>,
        span: &Span,
        depth: u32,
    ) -> Result<(SourceTree, usize), FieldError> {
        let position = position_of(span);
        let Some(depth) = depth.checked_sub(1) else {
            return Err(position.fault(format!("more than {DEPTH_MAX} levels are nested here")));
        };
        let (value, anchor, count) = match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                (scalar(&value, style, tag.as_deref(), position)?, anchor_id, 1)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                check_tag(tag.as_deref(), position)?;
                let (items, count) = self.items(depth)?;
                (SourceValue::List(items), anchor_id, count)
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                check_tag(tag.as_deref(), position)?;
                let (entries, count) = self.entries(depth)?;
                (SourceValue::Map(entries), anchor_id, count)
            }
            Event::Alias { anchor_id, .. } => return self.expand_alias(anchor_id, position),
            _ => return Err(position.fault("a value is expected here")),
        };
        count_values(&mut self.values, 1, position)?;
        let tree = SourceTree { position, value };
        if anchor != 0 {
            // The aliases need a second copy of the value.
            count_values(&mut self.values, count, position)?;
            self.anchors.insert(anchor, (tree.clone(), count));
        }
        Ok((tree, count))
    }

    fn expand_alias(
        &mut self,
        id: usize,
        position: TextPosition,
    ) -> Result<(SourceTree, usize), FieldError> {
        let Some((tree, count)) = self.anchors.get(&id) else {
            return Err(position.fault("this alias is part of the value that it repeats"));
        };
        // Each alias copies the whole text, so a long text counts as several values.
        let count = *count + tree.text_bytes() / TEXT_OF_VALUE;
        count_values(&mut self.values, count, position)?;
        Ok((SourceTree { position, value: tree.value.clone() }, count))
    }

    fn items(&mut self, depth: u32) -> Result<(Vec<SourceTree>, usize), FieldError> {
        let (mut items, mut count) = (Vec::new(), 1);
        while let Some((event, span)) = self.event()? {
            if matches!(event, Event::SequenceEnd { .. }) {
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

    fn entries(&mut self, depth: u32) -> Result<(Vec<SourceEntry>, usize), FieldError> {
        let (mut entries, mut count) = (Vec::new(), 1);
        let mut seen = BTreeMap::new();
        while let Some((event, span)) = self.event()? {
            let at = position_of(&span);
            let key = match event {
                Event::MappingEnd { .. } => break,
                Event::Scalar { value, .. } => value.into_owned(),
                _ => return Err(at.fault("a key must be a plain text")),
            };
            self.path.push(PathSegment::Key(key.clone()));
            if key == "<<" {
                let fault = at.fault("merge keys (`<<`) are not supported");
                return Err(fault.with_hint("write the keys here instead"));
            }
            let Some((event, span)) = self.event()? else { break };
            let (value, inside) = self.value(event, &span, depth)?;
            count += inside;
            if let Some(first) = seen.get(&key) {
                let detail =
                    format!("the key `{}` occurs twice, first in line {first}", truncate(&key));
                self.record_error(at.fault(detail).with_hint("keep one of the two"));
            } else {
                seen.insert(key.clone(), at.line);
                entries.push(SourceEntry { key, position: at, value });
            }
            self.path.pop();
        }
        Ok((entries, count))
    }
}

/// Adds values to the total before they are created.
fn count_values(total: &mut usize, count: usize, position: TextPosition) -> Result<(), FieldError> {
    *total = total.saturating_add(count);
    if *total <= VALUES_MAX {
        return Ok(());
    }
    let detail = format!("with its aliases expanded, the text has more than {VALUES_MAX} values");
    Err(position.fault(detail).with_hint("replace aliases by their values, or split the file"))
}

fn check_tag(tag: Option<&Tag>, position: TextPosition) -> Result<(), FieldError> {
    let Some(tag) = tag else { return Ok(()) };
    let detail = format!("the tag `{}` is not supported", tag.original());
    Err(position.fault(detail).with_hint("remove the tag"))
}

fn scalar(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
    position: TextPosition,
) -> Result<SourceValue, FieldError> {
    if tag.is_some_and(|tag| tag.is_yaml_core_schema_tag("str")) {
        return Ok(SourceValue::Text(text.to_owned()));
    }
    check_tag(tag, position)?;
    if !matches!(style, ScalarStyle::Plain { .. }) {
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
fn syntax(error: &ScanError, text: &str) -> FieldError {
    let marker = error.marker();
    let at = text_position(marker.line(), marker.col());
    if let Some(at) = no_break_space(text, marker.line()) {
        let detail = "this is a no-break space (U+00A0), which YAML does not count as a space";
        return at.fault(detail).with_hint("replace it with an ordinary space");
    }
    let line = text.lines().nth(marker.line().saturating_sub(1)).unwrap_or_default();
    let has_earlier_colon = line.chars().take(marker.col()).any(|character| character == ':');
    match error.kind() {
        ErrorKind::TabInBlockIndentation | ErrorKind::TabNotAllowed => {
            at.fault("tabs are not allowed here").with_hint("indent with spaces")
        }
        ErrorKind::UnknownAnchor => {
            at.fault("this alias repeats an anchor that is not defined above it")
        }
        ErrorKind::ExpectedBlockMappingKey | ErrorKind::InvalidIndentation => {
            let hint = "align the keys of a block in one column";
            at.fault("this line is indented unlike the lines above it").with_hint(hint)
        }
        ErrorKind::InvalidColonPlacement => {
            let hint = "look for an unclosed bracket or quote above";
            at.fault("a key is not allowed here").with_hint(hint)
        }
        // The parser has read the key of this line as the rest of the value in the line above.
        ErrorKind::MappingValueNotAllowed if !has_earlier_colon => {
            let hint = "align the keys of a block in one column; also check the line above";
            at.fault("this line is indented more than the key above it").with_hint(hint)
        }
        ErrorKind::MappingValueNotAllowed => {
            let hint = "put a text that contains a colon in quotes";
            at.fault("unexpected second colon").with_hint(hint)
        }
        kind => at.fault(format!("this is not YAML: {kind}")),
    }
}
