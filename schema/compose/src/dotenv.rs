//! Reads `.env` and the files of `env_file`.
//!
//! **Invariant:** no message contains a part of a value.

use std::collections::BTreeMap;

use crate::Reader;
use crate::load::join;
use crate::text::interpolate;
use crate::yaml::{Node, Source, TOO_LARGE, spend};

const SINGLE_QUOTES: &str = "put a value that contains `$` into single quotes";

impl Reader<'_> {
    /// Returns a variable of the process, or else of `.env`.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let value = self.process_variable(name).or_else(|| self.state.variables.get(name).cloned());
        self.unset.borrow_mut().extend(value.is_none().then(|| name.to_owned()));
        value
    }

    /// Adds the variables of a file to `values`. The values of a raw file are used as they are.
    pub(crate) fn dotenv(
        &mut self,
        (path, text): (&str, &str),
        is_raw: bool,
        values: &mut BTreeMap<String, String>,
    ) {
        let text = with_line_feeds(text);
        let (mut at, mut counted) = (Node::at(&Source::new(path, ""), 1), 0);
        if let Some(file) = self.source.get_mut().files.get_mut(&join("", path)) {
            file.raw |= is_raw;
        }
        for (start, statement) in statements(&text, is_raw) {
            let lines = text.get(counted..start).unwrap_or_default().matches('\n').count();
            (at.line, counted) = (at.line + u32::try_from(lines).unwrap_or(0), start);
            let Statement { name, template, .. } = match statement {
                Ok(statement) => statement,
                Err(message) => return self.refuse(&at, message, "write `NAME=value`"),
            };
            let value = match template {
                Some(template) => self.dotenv_value(&at, name, &template, values),
                None => self.variable(name),
            };
            if spend(&mut self.budget, value.as_ref().map_or(0, String::len)).is_none() {
                return self.refuse(&at, TOO_LARGE, SINGLE_QUOTES);
            }
            values.extend(value.map(|value| (name.to_owned(), value)));
        }
    }

    fn dotenv_value(
        &mut self,
        at: &Node,
        name: &str,
        template: &str,
        earlier: &BTreeMap<String, String>,
    ) -> Option<String> {
        let mut budget = self.budget;
        let lookup = |name: &str| self.variable(name).or_else(|| earlier.get(name).cloned());
        let result = interpolate(template, &lookup, &mut budget);
        self.budget = budget;
        let (text, gaps) = result.map_err(|error| self.refuse(at, error, SINGLE_QUOTES)).ok()?;
        for gap in gaps {
            if gap.required.is_some() {
                self.report_gap(at, &gap);
            } else {
                let message = "these values contain a variable that is not set";
                self.note_item(at, message, name, SINGLE_QUOTES);
            }
        }
        Some(text.plain())
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// The assignment of a variable.
pub(crate) struct Statement<'t> {
    pub(crate) name: &'t str,
    /// The value before its variables are replaced. Without one, the variable keeps the value that it has.
    pub(crate) template: Option<String>,
    /// The text after the assignment.
    pub(crate) rest: &'t str,
}

pub(crate) fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

pub(crate) fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || "_.-[]".contains(it))
}

/// Returns the assignments of a text with their offsets, up to the first error.
pub(crate) fn statements(
    text: &str,
    is_raw: bool,
) -> impl Iterator<Item = (usize, Result<Statement<'_>, &'static str>)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        while rest.starts_with('#') {
            rest = split_line(rest).1.trim_start();
        }
        let start = (!rest.is_empty()).then(|| text.len() - rest.len())?;
        let found = statement(rest, is_raw);
        rest = found.as_ref().map_or("", |it| it.rest);
        Some((start, found))
    })
}

fn statement(text: &str, is_raw: bool) -> Result<Statement<'_>, &'static str> {
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let text = exported.unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if !is_variable_name(name) {
        return Err("the line does not begin with the name of a variable");
    }
    let Some(rest) = rest.strip_prefix(['=', ':']) else {
        return Ok(Statement { name, template: None, rest });
    };
    let mut chars = rest.trim_start_matches([' ', '\t']).chars();
    let quote = chars.next().filter(|first| !is_raw && matches!(first, '"' | '\''));
    let Some(quote) = quote else {
        let (line, after) = split_line(rest);
        let value = line.trim_start().split(" #").next().unwrap_or_default().trim_end();
        let template = if is_raw { line.replace('$', "$$") } else { value.to_owned() };
        return Ok(Statement { name, template: Some(template), rest: after });
    };
    let mut value = String::new();
    loop {
        match chars.next().ok_or("a quotation does not end")? {
            character if character == quote => break,
            '\\' => match (chars.next().unwrap_or_default(), quote) {
                (character, _) if character == quote => value.push(quote),
                ('a', '"') => value.push('\x07'),
                ('b', '"') => value.push('\x08'),
                ('f', '"') => value.push('\x0c'),
                ('v', '"') => value.push('\x0b'),
                ('n', '"') => value.push('\n'),
                ('r', '"') => value.push('\r'),
                ('t', '"') => value.push('\t'),
                ('\\', '"') => value.push('\\'),
                ('$', '"') => value.push_str("$$"),
                (character, _) => value.extend(['\\', character]),
            },
            character => value.push(character),
        }
    }
    let template = if quote == '"' { value } else { value.replace('$', "$$") };
    Ok(Statement { name, template: Some(template), rest: chars.as_str() })
}
