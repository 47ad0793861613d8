//! Changes single files and variables of a stored project.
//!
//! **Invariant:** a changed variable leaves the other lines of its file as they are. No message contains a value.

use scrap_schema::api::{FileRole, ProjectSource, SourceEdit, SourceFile, SourceVariable};

use super::view::text_of;
use super::write;
use crate::Remark;
use crate::dotenv::{is_variable_name, statements, with_line_feeds};
use crate::load::join;

/// Applies the files and then the variables of an edit.
///
/// # Errors
/// Returns the first part of the edit that is not possible.
pub fn edit(source: &mut ProjectSource, edit: &SourceEdit) -> Result<(), Remark> {
    for (path, text) in &edit.files {
        let path = join("", path);
        let is_override = (path.starts_with("compose.") || path.starts_with("docker-compose."))
            && (path.ends_with(".yaml") || path.ends_with(".yml"))
            && !path.contains('/')
            && !source.files.contains_key(&path);
        if let Some(text) = text {
            source.compose_files.extend(is_override.then(|| path.clone()));
            write(source, &path, text.clone());
        } else {
            source.compose_files.retain(|it| *it != path);
            source.files.remove(&path);
        }
        if source.compose_files.is_empty() {
            let hint = "replace its text instead";
            return Err(Remark::about(path, "a project needs a compose file", hint));
        }
    }
    edit.variables.iter().try_for_each(|variable| set_variable(source, variable))
}

fn set_variable(source: &mut ProjectSource, variable: &SourceVariable) -> Result<(), Remark> {
    let SourceVariable { file: path, name, value } = variable;
    let refuse = |message: &str, hint: &str| Err(Remark::about(path.clone(), message, hint));
    if !is_variable_name(name) {
        let message = format!("`{}` is not a name for a variable", name.escape_debug());
        return refuse(&message, "use letters, digits and `_`");
    }
    // The environment takes precedence over `.env`.
    if path.is_empty() || path == ".env" {
        source.environment.remove(name);
    }
    if path.is_empty() {
        source.environment.extend(value.clone().map(|value| (name.clone(), value)));
        return Ok(());
    }
    let file = source.files.get(&join("", path));
    let has_other_use = |it: &SourceFile| matches!(it.role, FileRole::Compose | FileRole::Secret);
    if file.is_some_and(|it| has_other_use(it) || text_of(it).is_none()) {
        return refuse("this is no file of variables", "use `.env`, or a file of `env_file`");
    }
    let is_raw = file.is_some_and(|it| it.raw);
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_./:@,+-".contains(it);
    let line = match value {
        None => String::new(),
        Some(value) if value.contains('\0') || is_raw && value.contains(['\n', '\r']) => {
            let message = format!("the value of `{name}` contains a line break or a null byte");
            return refuse(&message, "remove it, or give the service the value as a file");
        }
        Some(value) if is_raw || value.chars().all(is_plain) => format!("{name}={value}\n"),
        Some(value) => crate::export::dotenv(&[(name.clone(), value.clone())].into()),
    };
    let text = with_line_feeds(&file.and_then(text_of).unwrap_or_default());
    write(source, path, with_line(&text, is_raw, name, &line));
    Ok(())
}

/// Replaces the assignments of a variable, or appends one.
fn with_line(text: &str, is_raw: bool, name: &str, line: &str) -> String {
    let (mut edited, mut copied) = (String::new(), 0);
    for (start, statement) in statements(text, is_raw) {
        let Some(statement) = statement.ok().filter(|it| it.name == name) else { continue };
        edited.extend([text.get(copied..start).unwrap_or_default(), line]);
        copied = text.len() - statement.rest.len();
        let has_line_end = text.get(..copied).is_some_and(|it| it.ends_with('\n'));
        copied += usize::from(!has_line_end && statement.rest.starts_with('\n'));
    }
    edited.push_str(text.get(copied..).unwrap_or_default());
    if copied == 0 && !line.is_empty() {
        let separator = if edited.is_empty() || edited.ends_with('\n') { "" } else { "\n" };
        edited.extend([separator, line]);
    }
    edited
}
