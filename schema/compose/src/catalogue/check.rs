//! Translates a new project as `apply` will. Rejects it if it reaches outside of itself, and lists its risks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use scrap_schema::manifest;
use scrap_schema::spec::app::named_secrets;
use scrap_schema::strict::{decode_text, list};

use super::convert::OVERRIDE_FILE;
use super::variables::Variables;
use super::{MAIN_FILE, NewProjectView, mode};
use crate::text::interpolate;
use crate::yaml::{self, Node, Source};
use crate::{BUDGET_BYTES, Entry, Files, Project, Remark, translate};

type Texts = BTreeMap<String, String>;

/// The files of a new project. It records what the translation tries to read besides them.
struct Recorder<'a> {
    files: &'a Texts,
    environment: &'a Texts,
    outside: RefCell<Option<String>>,
    variables: RefCell<BTreeSet<String>>,
}

impl Files for Recorder<'_> {
    fn read(&self, path: &str) -> io::Result<Entry> {
        // `-` is the standard input of `scrapctl`.
        if path.starts_with(['/', '~']) || path == "-" || path.split('/').any(|it| it == "..") {
            self.outside.replace(Some(path.to_owned()));
        }
        if let Some(text) = self.files.get(path) {
            return Ok(Entry::File { mode: mode(path, text), content: text.clone().into_bytes() });
        }
        let below = self.files.keys().filter_map(|it| it.strip_prefix(path)?.strip_prefix('/'));
        let names: BTreeSet<&str> = below.filter_map(|it| it.split('/').next()).collect();
        match names.is_empty() {
            true => Err(io::ErrorKind::NotFound.into()),
            false => Ok(Entry::Folder(names.into_iter().map(str::to_owned).collect())),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        // These lead outside wherever the project is applied.
        if ["HOME", "PWD", "OLDPWD"].contains(&name) {
            return Some(format!("/${name}"));
        }
        self.variables.borrow_mut().insert(name.to_owned());
        self.environment.get(name).cloned()
    }
}

pub(super) fn outside(what: &str) -> String {
    format!("it uses `{what}`, which is outside of the project")
}

/// Returns the notes about a project.
pub(super) fn check(
    new: &NewProjectView,
    variables: &Variables,
    environment: &Texts,
) -> Result<Vec<String>, String> {
    // The compose file can include each of the other files.
    for (path, text) in new.files.iter().filter(|(path, _)| *path != OVERRIDE_FILE) {
        let text = decode_text(text.as_bytes()).unwrap_or_default();
        let documents = yaml::parse(&text, &Source::new(path, ""), &mut { BUDGET_BYTES });
        if documents.iter().flatten().any(has_extension) {
            return Err(format!("`{path}` contains `x-scrap`, which only you may set"));
        }
        let file = path.rsplit_once('/').unwrap_or_default().1.trim_start_matches("docker-");
        if file.starts_with("compose.")
            || manifest::parse(path, &text).is_ok_and(|it| !it.is_empty())
        {
            return Err(format!("`apply --recursive` would apply `{path}`, too"));
        }
    }
    let (project, _) = confined(new, variables, &Texts::new())?;
    let (_, mut used) = confined(new, variables, environment)?;
    used.retain(|name| environment.contains_key(name));
    Ok(notes(&project, &variables.secrets, used))
}

fn has_extension(node: &Node) -> bool {
    node.entries().any(|(key, node)| key == "x-scrap" || has_extension(node))
}

/// Returns the translation in an environment, and the names of the variables that it reads.
fn confined(
    NewProjectView { name, files, .. }: &NewProjectView,
    own: &Variables,
    environment: &Texts,
) -> Result<(Project, BTreeSet<String>), String> {
    let files =
        Recorder { files, environment, outside: None.into(), variables: RefCell::default() };
    let translated = translate(&[MAIN_FILE.to_owned()], name.as_str(), &files, None);
    let variables = files.variables.take();
    let login = variables.iter().find(|it| it.starts_with("SCRAP_")).cloned();
    if let Some(foreign) = files.outside.take().or(login) {
        return Err(outside(&foreign));
    }
    let first = |all: &[Remark]| all.first().map(Remark::to_string);
    let project = translated.map_err(|errors| first(&errors).unwrap_or_default())?;
    let mut hosts = project.routes.iter().filter_map(|it| Some(it.host.as_ref()?.as_str()));
    let faults = [
        first(&project.missing),
        hosts.find(|host| !own.is_own(host)).map(outside),
        named_secrets(&project.app.services).into_iter().next().map(|it| outside(it.as_str())),
        (project.name != *name)
            .then(|| format!("`COMPOSE_PROJECT_NAME` renames it to {}", project.name)),
    ];
    faults.into_iter().flatten().next().map_or(Ok((project, variables)), Err)
}

fn notes(project: &Project, secrets: &[String], from_shell: BTreeSet<String>) -> Vec<String> {
    let [mut fixed, mut open, mut unpinned] = [(); 3].map(|()| BTreeSet::new());
    let is_fixed = |(key, value): &(&String, &String)| {
        let lookup = |name: &str| project.private.variables.get(name).cloned();
        let value = interpolate(value, &lookup, &mut { BUDGET_BYTES }).map(|it| it.0.plain());
        let value = value.unwrap_or_default();
        ["PASSWORD", "PASS", "SECRET", "SECRET_KEY"].iter().any(|it| key.ends_with(it))
            && !["", "0", "1", "true", "false", "yes", "no"].contains(&value.as_str())
            && !secrets.iter().any(|it| value.contains(it))
    };
    for (name, service) in &project.app.services {
        fixed.extend(service.env.iter().filter(is_fixed).map(|(key, _)| key.clone()));
        let mut ports = service.ports.iter().map(|it| (it.port, it.protocol));
        let is_open = ports.any(|it| !project.local_ports.contains(&it))
            || service.network.mode.as_deref() == Some("grain");
        open.extend(is_open.then(|| name.clone()));
        let tag = service.image.rsplit('/').next().and_then(|it| it.split_once(':'));
        let has_version = tag.is_some_and(|(_, tag)| tag.contains(char::is_numeric));
        unpinned.extend((!has_version).then(|| name.clone()));
    }
    let devices = project.devices.iter().map(|it| it.source.to_string()).collect();
    let risks = [
        ("these passwords are not random, so change them before the first start", fixed),
        ("these services accept connections without the proxy", open),
        ("these services name no image version, so an update can be a major one", unpinned),
        ("the project gets these devices of its node", devices),
        ("`apply` takes these variables from your shell instead of `.env`", from_shell),
    ];
    let found = risks.iter().filter(|(_, names)| !names.is_empty());
    let notes =
        found.map(|(text, names)| format!("{text}: {}", list(names.iter().map(String::as_str))));
    notes
        .chain(["the first visitor often becomes the administrator, so sign in at once".to_owned()])
        .collect()
}
