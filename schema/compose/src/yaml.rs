//! Parses YAML to a tree with lines. Resolves aliases and merge keys, and reads numbers as Docker does.
//!
//! **Invariant:** a tree is at most [`DEPTH_MAX`] levels deep, and each copy of a node is charged to the budget.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_saphyr::granit_parser::{Event, Options, Parser, ScalarStyle, StrInput, Tag};

use crate::text::{Gap, Text};

const DEPTH_MAX: usize = 48;
pub(crate) const TOO_LARGE: &str = "the project is too large or too deeply nested";

/// A file of the project.
pub(crate) struct Source {
    pub(crate) name: String,
    /// The folder at which its relative paths start.
    pub(crate) folder: String,
}

impl Source {
    pub(crate) fn new(name: &str, folder: &str) -> Rc<Self> {
        Rc::new(Self { name: name.to_owned(), folder: folder.to_owned() })
    }
}

/// A value with its place. The line of a value in a mapping is that of its key.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) source: Rc<Source>,
    pub(crate) line: u32,
    pub(crate) value: Value,
    pub(crate) merge: Merge,
    /// Whether a scalar is a text even if it looks like a number.
    pub(crate) quoted: bool,
    /// A variable of a scalar that is not set.
    pub(crate) gap: Option<Gap>,
}

#[derive(Clone)]
pub(crate) enum Value {
    Null,
    Scalar(Text),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// What a node does with the node of an earlier file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Merge {
    Combine,
    Override,
    Reset,
}

impl Node {
    /// Returns a node without a value. Line 0 stands for the whole file.
    pub(crate) fn at(source: &Rc<Source>, line: u32) -> Self {
        let source = Rc::clone(source);
        Self { source, line, value: Value::Null, merge: Merge::Combine, quoted: false, gap: None }
    }

    /// Returns the value of a key, unless it is null.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.entry(key).filter(|node| !matches!(node.value, Value::Null))
    }

    /// Returns the value of a key, even if it is null.
    pub(crate) fn entry(&self, key: &str) -> Option<&Self> {
        let Value::Map(map) = &self.value else { return None };
        map.get(key).filter(|node| node.merge != Merge::Reset)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Self)> {
        let map = if let Value::Map(map) = &self.value { Some(map) } else { None };
        let entries = map.into_iter().flatten().filter(|(_, node)| node.merge != Merge::Reset);
        entries.map(|(key, node)| (key.as_str(), node))
    }

    pub(crate) fn map_mut(&mut self) -> Option<&mut BTreeMap<String, Self>> {
        if let Value::Map(map) = &mut self.value { Some(map) } else { None }
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    /// Returns a copy that is charged to the budget, for a place at this depth.
    pub(crate) fn copy(&self, depth: usize, budget: &mut usize) -> Option<Self> {
        self.charge(depth, budget).map(|()| self.clone())
    }

    fn charge(&self, depth: usize, budget: &mut usize) -> Option<()> {
        spend(budget, size_of::<Self>()).filter(|()| depth <= DEPTH_MAX)?;
        match &self.value {
            Value::Null => Some(()),
            Value::Scalar(text) => spend(budget, text.len()),
            Value::List(items) => items.iter().try_for_each(|it| it.charge(depth + 1, budget)),
            Value::Map(map) => map.iter().try_for_each(|(key, it)| {
                spend(budget, key.len()).and_then(|()| it.charge(depth + 1, budget))
            }),
        }
    }
}

/// Takes bytes from a budget. After a failure nothing is left, so all further work ends at once.
pub(crate) fn spend(budget: &mut usize, bytes: usize) -> Option<()> {
    *budget = budget.saturating_sub(bytes);
    (*budget > 0).then_some(())
}

/// The line and the description of a syntax error.
pub(crate) type Fault = (u32, String);

/// Returns the documents of a text.
pub(crate) fn parse(
    text: &str,
    source: &Rc<Source>,
    budget: &mut usize,
) -> Result<Vec<Node>, Fault> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    let parser = Parser::new_from_str_with_options(text, options);
    let mut builder = Builder { parser, source, budget, anchors: BTreeMap::new() };
    let mut documents = Vec::new();
    loop {
        match builder.next()? {
            (Event::StreamEnd { .. }, _) => return Ok(documents),
            (
                Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. },
                _,
            ) => (),
            (event, line) => documents.push(builder.node(event, line, 0)?),
        }
    }
}

struct Builder<'t> {
    parser: Parser<'t, StrInput<'t>>,
    source: &'t Rc<Source>,
    budget: &'t mut usize,
    anchors: BTreeMap<usize, Node>,
}

impl<'t> Builder<'t> {
    fn next(&mut self) -> Result<(Event<'t>, u32), Fault> {
        let number = |line: usize| u32::try_from(line).unwrap_or(u32::MAX);
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, number(span.start.line()))),
            Some(Err(error)) => Err((number(error.marker().line()), error.info())),
            None => Ok((Event::stream_end(), 0)),
        }
    }

    fn node(&mut self, event: Event<'t>, line: u32, depth: usize) -> Result<Node, Fault> {
        let too_large = || (line, TOO_LARGE.to_owned());
        let mut node = Node::at(self.source, line);
        node.charge(depth, self.budget).ok_or_else(too_large)?;
        let (anchor, tag) = (event.anchor_id(), event.tag().map(Tag::original));
        node.value = match event {
            Event::Alias { anchor_id, .. } => {
                let circle = || (line, "an alias is part of its own anchor".to_owned());
                let original = self.anchors.get(&anchor_id).ok_or_else(circle)?;
                return original.copy(depth, self.budget).ok_or_else(too_large);
            }
            Event::Scalar { value: text, style, .. } => {
                node.quoted =
                    !matches!(style, ScalarStyle::Plain { .. }) || tag.as_deref() == Some("!!str");
                if node.quoted { Value::Scalar(Text::of(&text)) } else { unquoted(&text) }
            }
            Event::SequenceStart { .. } => Value::List(self.list(depth + 1)?),
            Event::MappingStart { .. } => Value::Map(self.map(depth + 1)?),
            _ => return Err((line, "a value is missing".to_owned())),
        };
        match tag.as_deref() {
            Some("!reset") => (node.merge, node.value) = (Merge::Reset, Value::Null),
            Some("!override") => node.merge = Merge::Override,
            Some(tag) if !tag.starts_with("!!") => {
                return Err((line, "a value that begins with `!` needs quotes".to_owned()));
            }
            _ => (),
        }
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, node.copy(0, self.budget).ok_or_else(too_large)?);
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Node>, Fault> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. }, _) => return Ok(items),
                (event, line) => items.push(self.node(event, line, depth)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<BTreeMap<String, Node>, Fault> {
        let (mut map, mut merged) = (BTreeMap::new(), Vec::new());
        loop {
            let (key, line) = match self.next()? {
                (Event::MappingEnd { .. }, _) => break,
                (Event::Scalar { value, .. }, line) => (value.into_owned(), line),
                (_, line) => return Err((line, "a key must be a text".to_owned())),
            };
            let (event, _) = self.next()?;
            let node = Node { line, ..self.node(event, line, depth)? };
            if key == "<<" {
                merged.extend(if let Value::List(items) = node.value { items } else { vec![node] });
            } else if let Some(first) = map.insert(key.clone(), node) {
                return Err((line, format!("the key `{key}` is already in line {}", first.line)));
            }
        }
        for node in merged {
            let Value::Map(defaults) = node.value else {
                return Err((node.line, "`<<` needs a mapping, or a list of mappings".to_owned()));
            };
            for (key, value) in defaults {
                map.entry(key).or_insert(value);
            }
        }
        Ok(map)
    }
}

/// Returns the value of a scalar without quotes. A program then gets the same text as from Docker: 493 for `0755`.
fn unquoted(text: &str) -> Value {
    let text = match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "True" | "TRUE" | "False" | "FALSE" => text.to_lowercase(),
        _ if text.starts_with('_') => text.to_owned(),
        _ => {
            let digits = text.replace('_', "");
            integer(&digits).or_else(|| float(&digits)).unwrap_or_else(|| text.to_owned())
        }
    };
    Value::Scalar(Text::of(&text))
}

fn integer(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text).to_lowercase();
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let (digits, radix) = prefixes
        .iter()
        .find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, *radix)))?;
    let number = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    Some(format!("{}{number}", if text.starts_with('-') { "-" } else { "" }))
}

fn float(text: &str) -> Option<String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(match exponent.parse::<i32>().ok()? {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    })
}
