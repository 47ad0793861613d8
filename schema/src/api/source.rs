//! Bodies of `/v1/grains/{name}/source`: the compose project of an application, as it was written.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::time::Timestamp;

/// Returns the name of the secret in which the cluster keeps the projects of a grain. It follows from the grain's name,
/// because a recovered grain has a new id.
#[must_use]
pub fn source_secret(grain: &Name) -> Option<Name> {
    let hashed = || format!("compose-hashed-{}", blake3::hash(grain.as_str().as_bytes()).to_hex());
    format!("compose-source-{grain}").parse().ok().or_else(|| hashed().get(..48)?.parse().ok())
}

/// Everything that the translation of a compose project reads, except for the data in bound directories.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ProjectSource {
    /// The name of its directory.
    pub directory: String,
    /// The compose files, in the order in which they are merged.
    pub compose_files: Vec<String>,
    /// The files by their path, which is relative to the directory or absolute.
    pub files: BTreeMap<String, SourceFile>,
    /// The bound directories whose files are all in `files`, and the empty directories in them.
    pub directories: BTreeSet<String>,
    /// The bound paths whose content is only in the grain.
    pub left_out: BTreeSet<String>,
    /// The variables that came from the environment of the client.
    pub environment: BTreeMap<String, String>,
    /// What the project has asked of its grain. The next change is compared with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<AppliedProject>,
}

/// What a project has asked of its grain.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AppliedProject {
    /// The keys of a manifest that the project sets.
    #[schema(value_type = Object)]
    pub definition: serde_json::Value,
    /// The machine and the path of its compose file.
    pub origin: Option<String>,
    /// The hashes of the files in bound directories that are copied only once, by their place below `/volumes`. If an
    /// update brings a file, a space and the hash of the replaced file follow.
    pub copied: Option<BTreeMap<String, String>>,
    /// The hashes of the grain's version before and after the change, if they differ. They show whether the update has
    /// failed.
    #[schema(value_type = Option<Vec<String>>)]
    pub update: Option<[String; 2]>,
    /// The hash of the grain's settings before the change, if it changes them.
    pub replaced_settings: Option<String>,
}

/// How a project treats what was changed elsewhere.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MergeMode {
    /// It stays, unless the project has changed the same key.
    #[default]
    Merge,
    /// It is reset, unless this would run an older image, widen access or start the grain.
    Replace,
    /// The grain gets the services of the project, even those of another project or with an image that the project has
    /// changed to an older one. The client applies no other settings.
    Update,
}

/// Body of `POST /v1/grains/{name}/merge`.
#[derive(Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MergeBody {
    /// The project, with the `definition` and the `origin` in `applied`.
    pub source: ProjectSource,
    /// How it treats what was changed elsewhere.
    #[serde(default)]
    pub mode: MergeMode,
}

/// Response of `POST /v1/grains/{name}/merge`.
#[derive(Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MergedView {
    /// The new manifest of the grain, without the digests of its images.
    #[schema(value_type = Object)]
    pub manifest: serde_json::Value,
    /// The value of `applied` for `PUT /v1/grains/{name}/source` after the change. `copied` is that of the last change.
    pub applied: AppliedProject,
    /// The `origin` of the last change, if it is another one.
    #[serde(default, rename = "formerOrigin", skip_serializing_if = "Option::is_none")]
    pub former_origin: Option<String>,
    /// Where the grain will differ from the project, and the edits that it loses.
    pub notices: Vec<String>,
}

/// A file of a compose project.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SourceFile {
    /// How the project uses it.
    pub role: FileRole,
    /// Its permission bits, if a service gets the file.
    pub mode: u32,
    /// Its content.
    pub content: SourceContent,
    /// Whether it is an `env_file` with `format: raw`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub raw: bool,
}

/// The content of a file of a compose project.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum SourceContent {
    /// Text in UTF-8.
    Text(String),
    /// Other bytes, in standard Base64.
    Base64(String),
}

/// How a project uses a file. A file with several uses has the last one of this list.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum FileRole {
    /// A service mounts it.
    Bound,
    /// It describes services.
    Compose,
    /// It is among `secrets`, or was encrypted.
    Secret,
    /// It is `.env` or an `env_file`.
    Variables,
}

/// Response of `GET /v1/grains/{name}/source`. The values of variables and files that can contain secrets are hidden.
/// A password that is written directly in a compose file or in an ordinary bound file is shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceView {
    /// Identifies this state of the project, for an edit.
    pub revision: u64,
    /// The client that has stored it.
    pub by: String,
    /// When it was stored.
    pub at: Timestamp,
    /// Whether it results from an edit through the API, so that local files of the project are outdated.
    pub edited: bool,
    /// Whether the grain has these services and host names. Otherwise they were also changed without the files.
    pub current: bool,
    /// Whether an earlier state is stored.
    pub can_undo: bool,
    /// The services that an update has given another image than the files name. They keep it unless an edit changes
    /// their image.
    pub images: BTreeMap<String, String>,
    /// The files, beginning with the compose files in the order in which they are merged.
    pub files: Vec<SourceFileView>,
    /// The variables.
    pub variables: Vec<SourceVariable>,
}

/// A file of a stored project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SourceFileView {
    /// Its path.
    pub path: String,
    /// How the project uses it.
    pub role: FileRole,
    /// Its content. Absent for variables, secrets, keys, and files that are not text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// A variable of a stored project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SourceVariable {
    /// The path of its file. Empty: the environment of the client.
    pub file: String,
    /// Its name.
    pub name: String,
    /// Its value. A response has it only for settings that are no secrets, such as `TZ`. An edit without one removes
    /// the variable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// Body of `POST /v1/grains/{name}/source`. What it does not name stays as it is.
#[derive(Clone, Default, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SourceEdit {
    /// The `revision` that the client has read.
    pub revision: u64,
    /// New contents by path. `null` removes a file. A new file `compose.NAME.yaml` overrides the other compose files.
    #[serde(default)]
    pub files: BTreeMap<String, Option<String>>,
    /// Variables to set or to remove.
    #[serde(default)]
    pub variables: Vec<SourceVariable>,
    /// Starts from the previous state of the project. This restores no data.
    #[serde(default)]
    pub undo: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_with_the_same_beginning_have_different_secrets() {
        let of = |end: char| source_secret(&format!("{}{end}", "a".repeat(62)).parse().unwrap());
        assert!(of('b').is_some() && of('b') != of('c'));
    }
}
