//! Translates a compose project to the spec of one grain. `docs/reference/compose.md` lists the keys.
//!
//! **Invariant:** each key of a service that runs is translated, has a notice, or is refused. The application of a
//! translated project is valid, and its environments and commands contain no value of a variable.
//!
//! **Never:** access files or the environment except through [`Files`].

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::ProjectSource;
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::spec::app::{App, PrivateValues};
use scrap_schema::spec::{GrainDevice, Ingress, Protocol, VolumeMount};
use serde_json::{Map, Value};

mod bound;
pub mod catalogue;
pub mod change;
pub mod docker;
mod dotenv;
pub mod export;
pub mod grain;
mod image;
mod load;
mod mounts;
mod network;
mod passwords;
mod ports;
mod present;
mod private;
mod process;
mod project;
mod remarks;
mod routes;
mod service;
mod shared;
mod sizes;
pub mod source;
mod text;
mod values;
mod yaml;

pub use bound::{BoundPath, InSecret};
pub use mounts::split_place;
pub use remarks::Remark;

/// Limit of the memory for documents, the copies of their aliases, and the values of variables.
const BUDGET_BYTES: usize = 16 << 20;

/// The files of a project, and the environment in which it is read.
pub trait Files {
    /// Reads a path that is relative to the folder of the project, or absolute. A file of more than 1 MiB is never
    /// used, so its content may end anywhere behind this size.
    ///
    /// # Errors
    /// Returns an error of the kind `NotFound` if the path does not exist.
    fn read(&self, path: &str) -> std::io::Result<Entry>;

    /// Returns a variable of the environment of the process.
    fn variable(&self, name: &str) -> Option<String>;

    /// Returns a hash of a file or a directory, if the client can copy each of its versions.
    fn hash(&self, _path: &str) -> Option<String> {
        None
    }

    /// Returns whether users must not see a file that was read, for example because it was encrypted.
    fn is_secret(&self, _path: &str) -> bool {
        false
    }
}

/// What a path contains.
pub enum Entry {
    /// A regular file.
    File {
        /// Its permission bits.
        mode: u32,
        /// Its bytes.
        content: Vec<u8>,
    },
    /// A folder, with the names of its entries.
    Folder(Vec<String>),
}

/// A project that SCRAP can run.
pub struct Project {
    /// The name of the project, as the name of a grain.
    pub name: Name,
    /// The services.
    pub app: App,
    /// The ports of the grain that get no rule in `ingress`, because only the proxy or the grain itself uses them.
    pub local_ports: BTreeSet<(u16, Protocol)>,
    /// The ports of the grain that admit only one IP version, each with the block of its clients.
    pub port_clients: BTreeMap<(u16, Protocol), &'static str>,
    /// The host names of the services.
    pub routes: Vec<Ingress>,
    /// The content of the application's secret. Its JSON is smaller than 64 KiB.
    pub private: PrivateValues,
    /// What the project was translated from.
    pub source: ProjectSource,
    /// The bound paths that the grain does not have yet.
    pub bound: Vec<BoundPath>,
    /// The shared volumes and the directories of nodes.
    pub volumes: Vec<VolumeMount>,
    /// The devices of all services.
    pub devices: Vec<GrainDevice>,
    /// The other keys of the top-level block `x-scrap`.
    pub extension: Map<String, Value>,
    /// What behaves differently from Docker.
    pub notices: Vec<Remark>,
    /// Files and variables that the user must supply. `app` is incomplete and must not run unless this is empty.
    pub missing: Vec<Remark>,
    /// The variables that the project has asked for, and that have no value.
    unset: BTreeSet<String>,
}

/// Returns whether a text is meant as a compose file, even if it has errors.
#[must_use]
pub fn is_compose(text: &str) -> bool {
    let text = text.trim_start_matches('\u{feff}');
    let documents = yaml::parse(text, &yaml::Source::new("", ""), &mut { BUDGET_BYTES });
    let keys: Vec<&str> = match &documents {
        Ok(documents) => documents.iter().flat_map(yaml::Node::entries).map(|it| it.0).collect(),
        Err(_) => text.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect(),
    };
    let has = |wanted: &[&str]| keys.iter().any(|key| wanted.contains(key));
    // An override file needs no `services`.
    has(&["services", "include", "networks", "volumes", "x-scrap"]) && !has(&["apiVersion", "kind"])
}

/// Returns the name that [`translate`] gives to a project, unless its files cannot be read.
#[must_use]
pub fn name_of(names: &[String], folder_name: &str, files: &dyn Files) -> Option<Name> {
    let mut reader = Reader::new(files, None);
    let loaded = reader.load(names, folder_name)?.0;
    reader.state.errors.is_empty().then_some(loaded)
}

/// Returns the paths of the compose files that a project includes.
#[must_use]
pub fn included_by(names: &[String], files: &dyn Files) -> Vec<String> {
    let mut reader = Reader::new(files, None);
    reader.load(names, "");
    reader.state.included
}

/// Translates the project that consists of these compose files. A single file with a default name is followed by its
/// override file. `folder_name` is the name of a project that has no other. `present` is the application that the
/// project replaces.
///
/// # Errors
/// Returns all reasons why SCRAP cannot run the project.
pub fn translate(
    names: &[String],
    folder_name: &str,
    files: &dyn Files,
    present: Option<&App>,
) -> Result<Project, Vec<Remark>> {
    let mut reader = Reader::new(files, present);
    let loaded = reader.load(names, folder_name);
    // The model of a project with unreadable parts would cause misleading errors.
    let loaded = loaded.filter(|_| reader.state.errors.is_empty());
    let translated = loaded.map(|(name, root)| (name, reader.project(&root)));
    let (source, state) = (reader.finish_source(folder_name), reader.state);
    match translated {
        Some((name, extension)) if state.errors.is_empty() => Ok(Project {
            name,
            app: state.app,
            local_ports: state.local_ports,
            port_clients: state.port_clients,
            routes: state.routes,
            private: state.private,
            source,
            bound: state.bound,
            volumes: state.volumes.into_iter().map(|it| it.mount).collect(),
            devices: state.devices,
            extension,
            notices: state.notices.finish(),
            missing: state.missing.finish(),
            unset: reader.unset.into_inner(),
        }),
        _ => Err(state.errors.finish()),
    }
}

/// A translation in progress. Its methods record an error and continue, so that one run finds all errors.
struct Reader<'f> {
    files: &'f dyn Files,
    present: Option<&'f App>,
    /// The variables that the project has asked for, and that have no value.
    unset: RefCell<BTreeSet<String>>,
    /// What is left of [`BUDGET_BYTES`].
    budget: usize,
    /// What was read so far.
    source: RefCell<ProjectSource>,
    state: State,
}

impl<'f> Reader<'f> {
    fn new(files: &'f dyn Files, present: Option<&'f App>) -> Self {
        let (unset, source, state) = Default::default();
        Self { files, present, unset, budget: BUDGET_BYTES, source, state }
    }
}

#[derive(Default)]
struct State {
    /// The values of `.env`.
    variables: BTreeMap<String, String>,
    /// The paths of the compose files in `include`.
    included: Vec<String>,
    /// The variables without which the grain would lose a value or a volume.
    emptied: BTreeSet<String>,
    /// The service that is being translated, or an empty text.
    service: String,
    app: App,
    private: PrivateValues,
    /// The bound folders of the project by the source of their mount, each with its path and its place.
    folders: BTreeMap<String, (String, yaml::Node)>,
    bound: Vec<BoundPath>,
    /// The services with 0 replicas. Others start without them.
    idle: BTreeSet<String>,
    /// The volumes in memory, each with its service.
    in_memory: BTreeMap<String, String>,
    /// The images that the project builds.
    built: BTreeSet<ImageReference>,
    /// The networks that services use, each with its name in the application.
    networks: BTreeMap<String, String>,
    /// The devices and the secrets of the cluster that the service names that is being translated.
    named: (Vec<String>, Vec<Name>),
    volumes: Vec<shared::Mapping>,
    devices: Vec<GrainDevice>,
    /// How many of the first `devices` are from `x-scrap`.
    own_devices: usize,
    ports: Vec<ports::Request>,
    routes: Vec<Ingress>,
    local_ports: BTreeSet<(u16, Protocol)>,
    port_clients: BTreeMap<(u16, Protocol), &'static str>,
    errors: remarks::Remarks,
    notices: remarks::Remarks,
    missing: remarks::Remarks,
}
