//! Reads `.env` and the files of `env_file`.
//!
//! **Invariant:** no message contains a part of a value.

use std::collections::BTreeMap;

use crate::Reader;
use crate::text::interpolate;
use crate::yaml::{Node, Source, TOO_LARGE, spend};

const SINGLE_QUOTES: &str = "put a value that contains `$` into single quotes";

impl Reader<'_> {
    /// Returns a variable of the process, or else of `.env`.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let value = self.files.variable(name).or_else(|| self.state.variables.get(name).cloned());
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
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let mut at = Node::at(&Source::new(path, ""), 1);
        let (mut rest, mut counted) = (text.trim_start(), 0);
        while !rest.is_empty() {
            let start = text.len() - rest.len();
            let lines = text.get(counted..start).unwrap_or_default().matches('\n').count();
            (at.line, counted) = (at.line + u32::try_from(lines).unwrap_or(0), start);
            if rest.starts_with('#') {
                rest = split_line(rest).1.trim_start();
                continue;
            }
            let (name, template, after) = match statement(rest, is_raw) {
                Ok(parts) => parts,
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
            rest = after.trim_start();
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

/// Returns the name of the first variable of a text, the template of its value if it has one, and the remaining text.
fn statement(text: &str, is_raw: bool) -> Result<(&str, Option<String>, &str), &'static str> {
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let text = exported.unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if name.is_empty() || !name.chars().all(|it| it.is_alphanumeric() || "_.-[]".contains(it)) {
        return Err("the line does not begin with the name of a variable");
    }
    let Some(rest) = rest.strip_prefix(['=', ':']) else { return Ok((name, None, rest)) };
    let mut chars = rest.trim_start_matches([' ', '\t']).chars();
    let quote = chars.next().filter(|first| !is_raw && matches!(first, '"' | '\''));
    let Some(quote) = quote else {
        let (line, after) = split_line(rest);
        let value = line.trim_start().split(" #").next().unwrap_or_default().trim_end();
        let template = if is_raw { line.replace('$', "$$") } else { value.to_owned() };
        return Ok((name, Some(template), after));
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
    Ok((name, Some(template), chars.as_str()))
}
