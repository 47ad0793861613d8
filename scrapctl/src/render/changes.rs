//! Formats the results of `apply` and `diff`.

use std::fmt::Write as _;

use scrap_schema::api::{ApplyAction, ApplyResult, ApplyView, FieldChange};
use scrap_schema::spec::AUTO;
use scrap_schema::strict::manifest_pointer;
use serde_json::Value;

use super::grid::{Cell, Column, Grid};
use super::text::{Theme, Tone, clean, clean_json};

const COLUMNS: &[Column] = &[
    Column::new("OBJECT", "object"),
    Column::new("ACTION", "action"),
    Column::new("OPERATION", "operation").wide(),
];

fn action(action: ApplyAction) -> (&'static str, Tone) {
    match action {
        ApplyAction::Created => ("created", Tone::Good),
        ApplyAction::Updated => ("updated", Tone::Warn),
        ApplyAction::Unchanged => ("unchanged", Tone::Dim),
        ApplyAction::Pruned => ("pruned", Tone::Bad),
    }
}

/// Returns the kind and the name, such as `grain/web`.
fn object(item: &ApplyResult) -> String {
    format!("{}/{}", clean(&item.kind.to_lowercase()), item.name)
}

/// Returns a note if the change restarts the grain, with the fields that cause it.
fn restart_note(item: &ApplyResult, theme: Theme) -> String {
    if item.restart.is_empty() {
        return String::new();
    }
    let fields: Vec<String> = item.restart.iter().map(|pointer| path(pointer)).collect();
    let of_version = ["/spec/app/services", "/spec/app/secret"];
    let is_update =
        item.changes.iter().any(|it| of_version.iter().any(|start| it.pointer.starts_with(start)))
            && item.restart.iter().all(|it| it == "/spec/app" || it == "/spec/secrets");
    let note = format!(
        "restarts {} ({})",
        if is_update { "services" } else { "the grain" },
        fields.join(", ")
    );
    format!(", {}", theme.paint(Tone::Warn, &note))
}

/// Returns one line per object.
pub(crate) fn text(applied: &ApplyView, dry_run: bool, theme: Theme) -> String {
    let mut text = String::new();
    for item in &applied.items {
        let (word, tone) = action(item.action);
        let would = if dry_run && item.action != ApplyAction::Unchanged { "would be " } else { "" };
        let (word, note) = (theme.paint(tone, word), restart_note(item, theme));
        let _ = writeln!(text, "{}: {would}{word}{note}", object(item));
    }
    text
}

/// Returns one row per object.
pub(crate) fn grid(applied: &ApplyView, theme: Theme) -> Grid {
    let rows = applied.items.iter().map(|item| {
        let (word, tone) = action(item.action);
        vec![
            Cell::new(object(item)),
            Cell::new(word).tone(tone),
            Cell::optional(item.operation, theme),
        ]
    });
    Grid::new(COLUMNS, rows.collect())
}

/// Returns the changed fields of each object, in the style of a unified diff.
pub(crate) fn diff(applied: &ApplyView, theme: Theme) -> String {
    let mut text = String::new();
    for item in applied.items.iter().filter(|item| item.action != ApplyAction::Unchanged) {
        let (word, _) = action(item.action);
        let head = format!("{}: would be {word}", object(item));
        let _ = writeln!(text, "{}{}", theme.paint(Tone::Strong, &head), restart_note(item, theme));
        for change in &item.changes {
            change_lines(&mut text, change, theme);
        }
    }
    text
}

fn change_lines(text: &mut String, change: &FieldChange, theme: Theme) {
    let path = path(&change.pointer);
    // The variables and files of an application are secret, so the change has only their names.
    let private = [("variables.", "variable"), ("files.", "file")];
    if let Some((kind, name)) =
        private.iter().find_map(|(start, kind)| Some((kind, path.strip_prefix(start)?)))
    {
        let (sign, tone, word) = match (&change.before, &change.after) {
            (None, _) => ('+', Tone::Good, "added"),
            (_, None) => ('-', Tone::Bad, "removed"),
            (Some(_), Some(_)) => ('~', Tone::Warn, "changed"),
        };
        let _ = writeln!(text, "{}", theme.paint(tone, &format!("{sign} {kind} {name}: {word}")));
        return;
    }
    let mut side = |sign: char, tone: Tone, value: &Option<Value>| {
        if let Some(value) = value {
            let is_zero = *value == 0 || value == "0B";
            let is_auto = is_zero
                && change.pointer.starts_with("/spec/resources/")
                && !path.ends_with("reserve");
            let value = if is_auto { AUTO.to_owned() } else { value_text(value) };
            let line = format!("{sign} {path}: {value}");
            let _ = writeln!(text, "{}", theme.paint(tone, &line));
        }
    };
    side('-', Tone::Bad, &change.before);
    side('+', Tone::Good, &change.after);
}

/// Converts a JSON pointer such as `/spec/resources/cpu` to `spec.resources.cpu`, with the key names of manifests.
fn path(pointer: &str) -> String {
    let pointer = manifest_pointer(pointer);
    let parts = pointer.trim_start_matches('/').split('/');
    let parts = parts.map(|part| clean(&part.replace("~1", "/").replace("~0", "~")));
    parts.collect::<Vec<_>>().join(".")
}

fn value_text(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => clean(text),
        other => clean_json(&other.to_string()),
    }
}
