//! Texts with variables: replaces them, and splits commands into words.
//!
//! **Invariant:** each character of a [`Text`] keeps the name of the variable from which it came.

use std::rc::Rc;

use crate::yaml::{TOO_LARGE, spend};

const NESTING_MAX: usize = 16;

/// The name of the variable from which a piece of text came.
type Origin = Option<Rc<str>>;

/// A text in pieces. No piece is empty, and neighbours have different origins.
#[derive(Clone, Default)]
pub(crate) struct Text(Vec<(String, Origin)>);

/// A variable that is not set and has no default.
#[derive(Clone)]
pub(crate) struct Gap {
    pub(crate) name: String,
    /// The message of `${NAME:?message}`.
    pub(crate) required: Option<String>,
}

impl Text {
    pub(crate) fn of(literal: &str) -> Self {
        let mut text = Self::default();
        text.push(literal, &None);
        text
    }

    fn push(&mut self, piece: &str, origin: &Origin) {
        match self.0.last_mut() {
            Some((last, same)) if same == origin => last.push_str(piece),
            _ if piece.is_empty() => (),
            _ => self.0.push((piece.to_owned(), origin.clone())),
        }
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(piece, origin)| (piece.as_str(), origin.as_deref()))
    }

    pub(crate) fn plain(&self) -> String {
        self.pieces().map(|(piece, _)| piece).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.pieces().map(|(piece, _)| piece.len()).sum()
    }

    fn chars(&self) -> impl Iterator<Item = (char, &Origin)> {
        self.0.iter().flat_map(|(piece, origin)| piece.chars().map(move |it| (it, origin)))
    }

    fn push_char(&mut self, character: char, origin: &Origin) {
        self.push(character.encode_utf8(&mut [0; 4]), origin);
    }

    /// Returns what precedes the first separator, and what follows it if there is one.
    pub(crate) fn split_once(&self, separator: char) -> (String, Option<Self>) {
        let mut chars = self.chars();
        let key: String = chars.by_ref().map(|it| it.0).take_while(|it| *it != separator).collect();
        let mut rest = Self::default();
        chars.for_each(|(character, origin)| rest.push_char(character, origin));
        let has_separator = key.len() < self.len();
        (key, has_separator.then_some(rest))
    }

    /// Splits a command as Docker does, which ends it at the first operator of a shell. Returns the words and this
    /// operator, or nothing if a quotation does not end.
    pub(crate) fn words(&self) -> Option<(Vec<Self>, Option<char>)> {
        let (mut words, mut word) = (Vec::new(), None::<Self>);
        // `group` is the end of a command substitution, which keeps its spaces and its delimiters.
        let (mut quote, mut group) = (None, None);
        let mut chars = self.chars();
        while let Some((mut character, mut origin)) = chars.next() {
            match (character, quote) {
                ('\\', None | Some('"')) => {
                    (character, origin) = match chars.next()? {
                        ('n', origin) => ('\n', origin),
                        ('t', origin) => ('\t', origin),
                        other => other,
                    };
                }
                ('"' | '\'', _) if quote.is_none_or(|open| open == character) => {
                    quote = quote.xor(Some(character));
                    word.get_or_insert_default();
                    continue;
                }
                (_, Some(_)) => (),
                _ if group.is_some() => group = group.filter(|end| *end != character),
                ('`', _) => group = Some('`'),
                ('(', _) => group = Some(')'),
                (' ' | '\t' | '\r' | '\n', _) => {
                    words.extend(word.take());
                    continue;
                }
                (';' | '&' | '|' | '<' | '>', _) => {
                    let is_stream =
                        |it: &Self| character == '>' && it.plain().parse::<u8>().is_ok();
                    words.extend(word.filter(|it| !is_stream(it)));
                    return Some((words, Some(character)));
                }
                _ => (),
            }
            word.get_or_insert_default().push_char(character, origin);
        }
        words.extend(word);
        quote.or(group).is_none().then_some((words, None))
    }
}

/// Replaces the variables of a template. Returns the result and the variables that are not set.
pub(crate) fn interpolate(
    template: &str,
    lookup: &dyn Fn(&str) -> Option<String>,
    budget: &mut usize,
) -> Result<(Text, Vec<Gap>), &'static str> {
    let mut expansion = Expansion { lookup, budget, text: Text::default(), gaps: Vec::new() };
    expansion.expand(template, 0)?;
    Ok((expansion.text, expansion.gaps))
}

struct Expansion<'e> {
    lookup: &'e dyn Fn(&str) -> Option<String>,
    budget: &'e mut usize,
    text: Text,
    gaps: Vec<Gap>,
}

const MALFORMED: &str = "`${` must be followed by the name of a variable and by `}`";

impl Expansion<'_> {
    fn expand(&mut self, mut template: &str, depth: usize) -> Result<(), &'static str> {
        if depth > NESTING_MAX {
            return Err(TOO_LARGE);
        }
        while let Some((before, after)) = template.split_once('$') {
            self.text.push(before, &None);
            let (name, operation);
            if let Some(braced) = after.strip_prefix('{') {
                let inside;
                (inside, template) = split_at_closing_brace(braced).ok_or(MALFORMED)?;
                (name, operation) = split_name(inside).ok_or(MALFORMED)?;
            } else if let Some(parts) = split_name(after) {
                ((name, template), operation) = (parts, "");
            } else {
                self.text.push("$", &None);
                template = after.strip_prefix('$').unwrap_or(after);
                continue;
            }
            self.variable(name, operation, depth)?;
        }
        self.text.push(template, &None);
        Ok(())
    }

    fn variable(&mut self, name: &str, operation: &str, depth: usize) -> Result<(), &'static str> {
        let strict = operation.strip_prefix(':').filter(|rest| !rest.is_empty());
        spend(self.budget, size_of::<(String, Gap)>()).ok_or(TOO_LARGE)?;
        let value = (self.lookup)(name).filter(|value| strict.is_none() || !value.is_empty());
        spend(self.budget, value.as_ref().map_or(0, String::len)).ok_or(TOO_LARGE)?;
        let mut argument = strict.unwrap_or(operation).chars();
        match (argument.next(), value) {
            (None | Some('-' | '?'), Some(value)) => self.text.push(&value, &Some(name.into())),
            (Some('-'), None) | (Some('+'), Some(_)) => {
                self.expand(argument.as_str(), depth + 1)?
            }
            (Some('+'), None) => (),
            (operator @ (None | Some('?')), None) => {
                let required = operator.map(|_| argument.as_str().to_owned());
                self.gaps.push(Gap { name: name.to_owned(), required });
            }
            _ => return Err(MALFORMED),
        }
        Ok(())
    }
}

fn split_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(text.len());
    let is_name = end > 0 && !text.starts_with(|first: char| first.is_ascii_digit());
    text.split_at_checked(end).filter(|_| is_name)
}

fn split_at_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1_usize;
    let balanced = text.split_once(|it| {
        open = open + usize::from(it == '{') - usize::from(it == '}');
        open == 0
    });
    balanced.or_else(|| text.rsplit_once('}'))
}
