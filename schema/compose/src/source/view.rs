//! Decides what users see of a stored project.
//!
//! **Invariant:** the value of a variable is hidden unless its name or its form shows that it is no secret.

use scrap_schema::api::{FileRole, ProjectSource, SourceFile, SourceFileView, SourceVariable};
use scrap_schema::strict::decode_text;

use crate::dotenv::statements;

/// Last words of the names of variables that are settings.
const SETTINGS: &str = "TZ TIMEZONE LANG LANGUAGE LOCALE UID GID PUID PGID UMASK PORT VERSION TAG IMAGE HOST HOSTNAME \
    DOMAIN NAME USERNAME TITLE LEVEL MODE DIR LOCATION HOME PWD";
/// Parts of the names of variables and files that can contain a secret.
const SECRETS: [&str; 9] =
    ["PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "SALT", "PRIVATE", "AUTH", "_PWD"];
/// Minimum length of a password that hides a file. A shorter one can occur in the file by chance.
const PASSWORD_MIN: usize = 8;
/// Minimum length of a word with a digit that counts as a generated secret.
const RANDOM_MIN: usize = 16;

pub(crate) fn names_a_secret(name: &str) -> bool {
    let name = name.to_uppercase();
    SECRETS.iter().any(|part| name.contains(part))
}

fn is_setting(name: &str, value: &str) -> bool {
    let last = name.rsplit('_').next().unwrap_or_default().to_uppercase();
    let is_switch = ["true", "false", "yes", "no", "on", "off"].contains(&&*value.to_lowercase());
    // A URL can contain a login or a secret path, and `$` can be a reference to another variable.
    let has_path = value.split_once("://").is_some_and(|it| it.1.contains('/'));
    let is_plain = !has_path && !value.contains(['@', '$', '?', '\n']);
    is_switch
        || is_plain && !names_a_secret(name) && SETTINGS.split_whitespace().any(|it| it == last)
}

/// Returns the text of a file, unless it is binary.
pub(super) fn text_of(file: &SourceFile) -> Option<String> {
    decode_text(&super::bytes(file).ok()?).ok().filter(|text| !text.contains('\0'))
}

fn shown_text(path: &str, file: &SourceFile, passwords: &[String]) -> Option<String> {
    let name = path.rsplit('/').next().unwrap_or_default();
    match file.role {
        FileRole::Secret | FileRole::Variables => None,
        FileRole::Compose => text_of(file),
        FileRole::Bound if names_a_secret(name) || name.split('.').any(|it| it == "env") => None,
        FileRole::Bound => text_of(file).filter(|text| {
            !has_private_key(text)
                && !has_generated_secret(text)
                && !passwords.iter().any(|it| text.contains(it))
        }),
    }
}

/// Recognises a line such as `rpc_secret = "..."` with a random value.
fn has_generated_secret(text: &str) -> bool {
    let is_random = |word: &str| word.len() >= RANDOM_MIN && word.contains(char::is_numeric);
    let has_value = |line: &str| {
        line.split(|it: char| !it.is_alphanumeric() && !"+/".contains(it)).any(is_random)
    };
    text.lines().any(|line| names_a_secret(line) && has_value(line))
}

/// Recognises the forms of PEM, WireGuard and JSON files.
fn has_private_key(text: &str) -> bool {
    text.to_lowercase().replace([' ', '_', '-'], "").contains("privatekey")
}

/// Returns the files of a project, beginning with its compose files.
#[must_use]
pub fn files(source: &ProjectSource) -> Vec<SourceFileView> {
    let is_password = |it: &SourceVariable| names_a_secret(&it.name);
    let values = assignments(source).into_iter().filter(is_password).filter_map(|it| it.value);
    let passwords: Vec<_> = values.filter(|it| it.len() >= PASSWORD_MIN).collect();
    let view = |(path, file): (&String, &SourceFile)| SourceFileView {
        path: path.clone(),
        role: file.role,
        text: shown_text(path, file, &passwords),
    };
    let mut files: Vec<_> = source.files.iter().map(view).collect();
    let position = |path: &String| source.compose_files.iter().position(|it| it == path);
    files.sort_by_key(|it| position(&it.path).unwrap_or(usize::MAX));
    files
}

/// Returns the variables of a project in the order of their files.
#[must_use]
pub fn variables(source: &ProjectSource) -> Vec<SourceVariable> {
    let mut all = assignments(source);
    for it in &mut all {
        it.value.take_if(|value| !is_setting(&it.name, value));
    }
    all
}

/// Returns the variables with all their values, including those that users must not see.
fn assignments(source: &ProjectSource) -> Vec<SourceVariable> {
    let mut all: Vec<SourceVariable> = Vec::new();
    let mut add = |file: &str, name: &str, value: &str| {
        // The last assignment counts.
        all.retain(|it| (&*it.file, &*it.name) != (file, name));
        let value = Some(value.to_owned());
        all.push(SourceVariable { file: file.to_owned(), name: name.to_owned(), value });
    };
    for (path, file) in source.files.iter().filter(|it| it.1.role == FileRole::Variables) {
        let text = crate::dotenv::with_line_feeds(&text_of(file).unwrap_or_default());
        for it in statements(&text, file.raw).filter_map(|(_, statement)| statement.ok()) {
            it.template.iter().for_each(|value| add(path, it.name, value));
        }
    }
    source.environment.iter().for_each(|(name, value)| add("", name, value));
    all
}
