//! A project or a single container of the Docker on this machine: its definition, its data, and what it leaves behind.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use scrap_compose::docker::{Container, built_images, describe};
use scrap_compose::{Project, Remark, export};
use scrap_schema::id::Name;
use scrap_schema::text::shell_word;

use super::{docker, journal};
use crate::cmd::compose::{Folder, LocalProject};
use crate::cmd::{Ctx, show};
use crate::failure::{CommandFailure, Result};

/// Number of items that a notice names.
const NAMED_MAX: usize = 8;

pub(super) struct Source {
    pub(super) name: String,
    pub(super) containers: Vec<Container>,
    pub(super) local: LocalProject,
    /// The running containers of other projects.
    others: Vec<Container>,
    /// Whether the compose file describes the containers, and has not created them.
    is_described: bool,
}

impl Source {
    /// Finds a project. `grain` replaces its name.
    pub(super) fn find(name: &str, grain: Option<&Name>) -> Result<Self> {
        Self::among(docker::containers()?, name, grain)
    }

    pub(super) fn among(all: Vec<Container>, name: &str, grain: Option<&Name>) -> Result<Self> {
        let (mut containers, mut others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it.project() == name);
        docker::complete(&mut containers)?;
        let Some(first) = containers.first() else {
            let hint = match others.iter().find(|it| it.name() == name) {
                Some(part) => format!("import its whole project: scrapctl import {}", part.project()),
                None => "`scrapctl import` lists them. After `docker compose down`, run `docker compose create`".into(),
            };
            return Err(CommandFailure::Missing {
                message: format!("Docker has no project or single container `{name}`"),
                hint,
            });
        };
        let own = files_of(&containers);
        let is_described = own.is_none();
        let (mut folder, names) = match own {
            Some(own) => own,
            None => {
                let path = journal::directory(name).join(first.id.get(..12).unwrap_or_default());
                (description(path, &containers)?, vec!["compose.yaml".to_owned()])
            }
        };
        let variables = [
            ("COMPOSE_PROJECT_NAME", grain.map_or(name, Name::as_str).to_owned()),
            ("PWD", folder.path.display().to_string()),
        ];
        folder.variables = variables.into();
        others.retain(Container::is_running);
        Ok(Self {
            name: name.to_owned(),
            containers,
            local: LocalProject::at(folder, names),
            others,
            is_described,
        })
    }

    /// Writes the compose file for containers without one, so that the user can change and keep it.
    pub(super) fn write_description(&self, ctx: &Ctx) -> Result<()> {
        let Folder { path, replaced, .. } = &self.local.folder;
        if !self.is_described {
            return Ok(());
        }
        for (name, content) in replaced {
            let written = std::fs::create_dir_all(path)
                .and_then(|()| std::fs::write(path.join("new"), content));
            let written = written.and_then(|()| std::fs::rename(path.join("new"), path.join(name)));
            written.map_err(|error| CommandFailure::unwritable(path, error))?;
        }
        let (name, path) = (&self.name, path.display());
        ctx.print.note(&format!(
            "note: {name} has no compose file here, so {path}/compose.yaml describes it"
        ));
        Ok(())
    }

    /// Returns the project, and the paths of its data by their places in the grain.
    pub(super) fn read(&self) -> Result<(Project, BTreeMap<String, PathBuf>)> {
        #[cfg(target_os = "linux")]
        self.containers.iter().try_for_each(docker::require_same_files)?;
        let mut project = self.local.read(Some(&built_images(&self.containers)))?;
        let paths = project.take_over(&self.containers).into_iter();
        let paths = paths.map(|(place, path)| (place, self.local.folder.path.join(path)));
        project.notices.extend(self.left_behind());
        Ok((project, paths.collect()))
    }

    /// Returns the notices about other containers.
    fn left_behind(&self) -> Vec<Remark> {
        let (mut peers, mut sharing) = (BTreeSet::new(), BTreeSet::new());
        for own in &self.containers {
            for other in &self.others {
                if other.networks().any(|network| own.networks().any(|it| it == network)) {
                    peers.insert(other.name().to_owned());
                }
                let is_shared = |path: &&Path| {
                    other.data_paths().any(|it| it.starts_with(path) || path.starts_with(it))
                };
                let shared = own.data_paths().filter(is_shared);
                sharing.extend(shared.map(|it| format!("{} ({})", it.display(), other.name())));
            }
        }
        let notices = [
            (
                peers,
                "the services and these containers will not find each other by name",
                "use addresses and published ports instead",
            ),
            (
                sharing,
                "the grain gets its own copy of these paths, which other containers mount",
                "to keep sharing one, see docs/volumes.md#compose-files",
            ),
        ];
        let remark = |(items, message, hint): (BTreeSet<String>, &str, &str)| {
            let more = if items.len() > NAMED_MAX { ", and more" } else { "" };
            let message = format!(
                "{message}: {}{more}",
                Vec::from_iter(items.into_iter().take(NAMED_MAX)).join(", ")
            );
            Remark::about(self.name.clone(), message, hint)
        };
        notices.into_iter().filter(|it| !it.0.is_empty()).map(remark).collect()
    }

    pub(super) fn present(&self) -> Result<Vec<Container>> {
        Ok(docker::containers()?.into_iter().filter(|it| it.project() == self.name).collect())
    }

    /// Returns how later changes of the project reach its grain. Docker can have got options that `apply` lacks.
    pub(super) fn how_to_apply(&self, grain: &Name) -> String {
        let files =
            Vec::from_iter(self.local.names.iter().map(|it| self.local.folder.path.join(it)));
        let own_name = LocalProject::open(&files, None).and_then(|it| it.name()).ok();
        let env = self.containers.iter().find_map(|it| it.label("project.environment_file"));
        let mut text = "to change it later".to_owned();
        if let Some(env) = env.filter(|_| !self.is_described) {
            text += &how_to_keep_variables(&self.local.folder.path, env);
        }
        if own_name.as_ref() != Some(grain) {
            text += &format!(", write COMPOSE_PROJECT_NAME={grain} into `.env`");
        }
        let options = files.iter().map(|it| format!(" -f {}", shell_word(it.display())));
        format!("{text}: scrapctl apply{}", String::from_iter(options))
    }

    /// Returns the present state of the containers. Fails if one was replaced, because it can have another image.
    pub(super) fn unchanged(&self) -> Result<Vec<Container>> {
        let present = self.present()?;
        if present.iter().map(|it| &it.id).eq(self.containers.iter().map(|it| &it.id)) {
            return Ok(present);
        }
        let message = format!("the containers of {} have changed during the import", self.name);
        Err(CommandFailure::local_with_hint(
            message,
            "stop tools such as Watchtower, and repeat the command",
        ))
    }
}

/// Returns the step that gives `apply` the variables of these files, which Compose lists with commas.
fn how_to_keep_variables(folder: &Path, files: &str) -> String {
    let files = Vec::from_iter(files.split(',').map(|it| folder.join(it)));
    let names = Vec::from_iter(files.iter().map(|it| it.display().to_string())).join(" and ");
    match files.as_slice() {
        [only] if *only == folder.join(".env") => String::new(),
        [_] => format!(", copy {names} to `.env`"),
        _ => format!(", put the lines of {names} into `.env`, in this order"),
    }
}

/// Returns the directory and the files from which Compose has created containers, if they still exist.
fn files_of(containers: &[Container]) -> Option<(Folder, Vec<String>)> {
    // A container keeps its labels if a new override file does not change it.
    let newest =
        containers.iter().max_by_key(|it| it.label("project.config_files").map(str::len))?;
    let path = Path::new(newest.label("project.working_dir")?);
    let existing = |name: &str| {
        let file = Some(path.join(name)).filter(|it| it.is_file())?;
        Some(file.strip_prefix(path).unwrap_or(&file).display().to_string())
    };
    // Each service can also have been started from a file of its own.
    let mut names = Vec::new();
    for container in [newest].into_iter().chain(containers) {
        container.label("project.working_dir").filter(|it| Path::new(it) == path)?;
        for name in container.label("project.config_files")?.split(',') {
            names.extend(Some(existing(name)?).filter(|it| !names.contains(it)));
        }
    }
    let mut folder = Folder::new(path.to_owned(), None);
    if let Some(files) = newest.label("project.environment_file") {
        let texts: Option<Vec<_>> =
            files.split(',').map(|it| std::fs::read(path.join(it)).ok()).collect();
        folder.replaced.insert(".env", texts?.join(&b'\n'));
    }
    Some((folder, names))
}

/// Returns a directory with a project for these containers. Its files are in memory unless they exist.
fn description(path: PathBuf, containers: &[Container]) -> Result<Folder> {
    let mut folder = Folder::new(path, None);
    if !folder.path.join("compose.yaml").exists() {
        let networks: BTreeSet<&str> = containers.iter().flat_map(Container::networks).collect();
        let (file, variables) =
            describe(containers, &docker::inspect("network", networks.into_iter())?);
        let files = [(".env", export::dotenv(&variables)), ("compose.yaml", show::to_yaml(&file)?)];
        folder.replaced = files.map(|(name, text)| (name, text.into_bytes())).into();
    }
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_each_file_of_variables() {
        for (files, expected) in [
            ("/a/b/.env", ""),
            ("prod.env", ", copy /a/b/prod.env to `.env`"),
            ("/a/x,/a/b/.env", ", put the lines of /a/x and /a/b/.env into `.env`, in this order"),
        ] {
            assert_eq!(how_to_keep_variables(Path::new("/a/b"), files), expected);
        }
    }
}
