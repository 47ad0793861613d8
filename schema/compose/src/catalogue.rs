//! Searches a catalogue in the format of Dokploy's templates, and converts its entries to ordinary projects.
//!
//! **Invariant:** SCRAP can translate a new project. It reads only its own files, and uses no secret, volume or host
//! name of another grain.
//!
//! **Never:** trust an entry, or make a name public.

use std::collections::BTreeMap;

use scrap_schema::id::Name;
use scrap_schema::spec::{ProxySpec, validate_labels};
use serde::{Deserialize, Serialize};
use serde_json::Value;

mod check;
mod convert;
mod variables;

/// The compose file of a new project.
pub const MAIN_FILE: &str = "compose.yaml";

/// An application in a catalogue. SCRAP has not tested it.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub struct CatalogueEntry {
    /// Its name in the catalogue.
    pub id: String,
    /// The version that the catalogue states.
    pub version: String,
    /// What it does.
    pub description: String,
    /// The HTTP or HTTPS URL of its web site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
}

/// The choices for a new project.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProjectBody {
    /// The id of the entry.
    pub entry: String,
    /// The name of the grain. The default is `ENTRY`, or `ENTRY-OWNER`.
    pub name: Option<Name>,
    /// The value of the grain's label `owner`.
    pub owner: Option<String>,
}

/// A compose project with new passwords.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub struct NewProjectView {
    /// The name of the grain.
    pub name: Name,
    /// The text of each file, by its relative path.
    pub files: BTreeMap<String, String>,
    /// What the user should check before the first start.
    pub notes: Vec<String>,
}

/// The facts outside of an entry on which its project depends.
pub struct Context {
    /// The location of the catalogue.
    pub source: String,
    /// The proxy of the cluster.
    pub proxy: Option<ProxySpec>,
    /// The existing grains.
    pub grains: Vec<Name>,
    /// The environment in which the project will be applied.
    pub environment: BTreeMap<String, String>,
}

/// Returns the entries that contain all words, first those with a word in their id. `index` has the paths and the texts
/// of JSON files, each with one entry or a list.
///
/// # Errors
/// Returns which file is no JSON.
pub fn search(index: &[(String, String)], words: &str) -> Result<Vec<CatalogueEntry>, String> {
    let (words, mut found) = (words.to_lowercase(), Vec::new());
    for (path, text) in index {
        let file: Value = serde_json::from_str(text)
            .map_err(|error| format!("`{path}` of the catalogue is no JSON: {error}"))?;
        let items = file.as_array().map_or(std::slice::from_ref(&file), Vec::as_slice);
        let matching = items.iter().filter(|item| {
            let text = ["id", "name", "description", "tags"].map(|key| item[key].to_string());
            let text = text.concat().to_lowercase();
            words.split_whitespace().all(|word| text.contains(word))
        });
        found.extend(matching.filter_map(entry));
    }
    let is_named = |id: &str| words.split_whitespace().any(|word| id.contains(word));
    found.sort_by_cached_key(|it| (!is_named(&it.id), it.id.clone()));
    Ok(found)
}

/// Returns an entry if its id is safe as a part of a path or a URL.
fn entry(item: &Value) -> Option<CatalogueEntry> {
    let [id, version, description] = ["id", "version", "description"].map(|key| text(&item[key]));
    let links = ["website", "github", "docs"].map(|key| text(&item["links"][key]));
    let link = links.into_iter().find(|it| it.starts_with("https://") || it.starts_with("http://"));
    let is_safe = id.starts_with(char::is_alphanumeric)
        && id.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    is_safe.then_some(CatalogueEntry { id, version, description, link })
}

/// Returns a value as text. Entries write numbers and booleans with or without quotes.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Makes a project of the compose file and the `template.toml` of an entry.
///
/// # Errors
/// Returns the reason and a hint.
pub fn new_project(
    NewProjectBody { entry, name, owner }: &NewProjectBody,
    texts: &[String; 2],
    context: &Context,
) -> Result<NewProjectView, (String, &'static str)> {
    let owner = owner.as_deref().filter(|it| !it.is_empty());
    let labels = owner.iter().map(|it| ("owner".to_owned(), (*it).to_owned())).collect();
    if let Some(fault) = validate_labels(&labels).pop() {
        return Err((fault.detail, "write the user name of the owner, such as `ana`"));
    }
    let rename = "choose another name, on the command line with `--name`";
    let default = format!("{entry}-{}", owner.unwrap_or_default()).to_lowercase();
    let default = default.trim_end_matches('-').replace(['_', '.', '/'], "-");
    let name = name.clone().map_or_else(|| default.parse::<Name>(), Ok);
    let name = name.map_err(|error| (error.to_string(), rename))?;
    if context.grains.contains(&name) {
        return Err((format!("grain {name} exists, and its data needs its old passwords"), rename));
    }
    let converted = convert::convert(name, &labels, texts, context);
    let mut project = converted.map_err(|reason| {
        let hint = "choose another entry, or correct a copy of it: docs/catalogue.md#use-another-catalogue";
        (format!("cannot use the entry `{entry}`: {reason}"), hint)
    })?;
    let origin = format!("`{entry}` is from `{}`, and not tested by SCRAP", context.source);
    project.notes.insert(0, origin);
    Ok(project)
}

/// Returns the permission bits of a file of a new project. Services of any user must be able to read a bound file.
#[must_use]
pub fn mode(path: &str, text: &str) -> u32 {
    match path {
        ".env" => 0o600,
        _ if text.starts_with("#!") => 0o755,
        _ => 0o644,
    }
}
