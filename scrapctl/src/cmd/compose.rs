//! Reads compose projects: implements `compose check`, and makes the manifest of a project for `apply`.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use scrap_compose::change::{Refused, has_data_in_project, merge_without_history};
use scrap_compose::{Project, Remark};
use scrap_schema::api::{AppliedProject, ApplyView, MergeBody, MergeMode, MergedView};
use scrap_schema::id::Name;
use scrap_schema::manifest::Manifest;
use scrap_schema::problem::{Code, Exit, FieldError};
use scrap_schema::spec::app::App;
use serde::Serialize;
use serde_json::json;

use super::data::edited::{CopiedOnce, Hashes};
use super::{Ctx, app, show};
use crate::cli::{ComposeCommand, ExecArgs};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

mod folder;
pub(super) mod source;

pub(super) use folder::{Folder, confine};

/// The result of `apply` and `diff` for programs.
#[derive(Serialize)]
pub(super) struct Applied<'a> {
    #[serde(flatten)]
    pub(super) view: &'a ApplyView,
    /// What differs from Docker in the compose projects.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(super) notices: &'a [String],
}

/// Returns all of stdin. A project is read more than once.
pub(super) fn stdin() -> io::Result<&'static [u8]> {
    static READ: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    if let Some(content) = READ.get() {
        return Ok(content);
    }
    let mut content = Vec::new();
    io::stdin().read_to_end(&mut content)?;
    Ok(READ.get_or_init(|| content))
}

/// The files of a project on this machine.
#[derive(Clone)]
pub(super) struct LocalProject {
    pub(super) folder: Folder,
    /// The directory that messages put before file names, to distinguish the projects of a repository.
    pub(super) prefix: PathBuf,
    folder_name: String,
    /// The compose file and those that override it.
    pub(super) names: Vec<String>,
}

impl LocalProject {
    /// Finds the directory of these compose files. The project cannot read anything outside of `checkout`.
    pub(super) fn open(files: &[PathBuf], checkout: Option<&Path>) -> Result<Self> {
        let first =
            files.first().ok_or_else(|| CommandFailure::usage("no compose file is given"))?;
        let absolute = |path: &Path| {
            let path = checkout.unwrap_or(Path::new("")).join(path);
            std::path::absolute(&path).map_err(|it| CommandFailure::unreadable(path, it))
        };
        let folder = absolute(first)?.parent().unwrap_or(Path::new("/")).to_owned();
        let mut names = Vec::new();
        for file in files {
            // As with Docker, a project from stdin has the working directory as its folder.
            if file.as_os_str() == "-" {
                names.push("-".to_owned());
                continue;
            }
            let path = absolute(file)?;
            path.metadata().map_err(|error| CommandFailure::unreadable(file, error))?;
            names.push(path.strip_prefix(&folder).unwrap_or(&path).to_string_lossy().into_owned());
        }
        let resolved = folder.canonicalize().unwrap_or_else(|_| folder.clone());
        let folder_name = resolved.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self {
            folder: Folder::new(folder, checkout),
            prefix: PathBuf::new(),
            folder_name,
            names,
        })
    }

    /// Returns the project of these files in a directory. Messages name the directory.
    pub(super) fn at(folder: Folder, names: Vec<String>) -> Self {
        Self { prefix: folder.path.clone(), folder, folder_name: String::new(), names }
    }

    /// Returns the name of its grain. Some projects can only be translated together with this grain.
    pub(super) fn name(&self) -> Result<Name> {
        let name = scrap_compose::name_of(&self.names, &self.folder_name, &self.folder);
        name.map_or_else(|| Ok(self.read(None)?.name), Ok)
    }

    /// Translates the project. `present` is what it replaces.
    pub(super) fn read(&self, present: Option<&App>) -> Result<Project> {
        let locate = |remarks: Vec<Remark>| -> Vec<Remark> {
            remarks.into_iter().map(|it| Remark { file: self.locate(&it.file), ..it }).collect()
        };
        let read = scrap_compose::translate(&self.names, &self.folder_name, &self.folder, present);
        let errors = self.folder.errors();
        let read = if errors.is_empty() { read } else { Err(errors) };
        let mut project = read.map_err(|errors| refusal(locate(errors)))?;
        project.notices.extend(self.folder.notices());
        (project.notices, project.missing) = (locate(project.notices), locate(project.missing));
        Ok(project)
    }

    /// Returns the machine and the path of the first compose file, or its path in the repository.
    fn origin(&self) -> Option<String> {
        let file = self.names.first().filter(|it| *it != "-")?;
        if self.folder.is_checkout() {
            return Some(format!("git:{}", self.locate(file)));
        }
        let path = self.folder.path.canonicalize().ok()?.join(file);
        Some(format!("{}{}", machine_prefix(), path.display()))
    }

    /// Refuses a project that has only the name of its directory in common with another one, if Docker would keep their
    /// data apart. `former` is the origin of the project that the grain runs, and `copied` has the hashes of its files.
    fn require_own_data(
        &self,
        project: &Project,
        former: &str,
        copied: Option<&Hashes>,
    ) -> Result<()> {
        let is_another = match former.strip_prefix(&machine_prefix()).map(Path::new) {
            Some(file) => {
                file.is_file() && file.parent() != self.folder.path.canonicalize().ok().as_deref()
            }
            None if self.folder.is_checkout() => false,
            None => {
                copied.is_some_and(|it| CopiedOnce::read(&self.folder, project).has_other_data(it))
            }
        };
        if !is_another {
            return Ok(());
        }
        let name = &project.name;
        // A name that the files state is the same in any directory.
        let stated = scrap_compose::name_of(&self.names, &format!("not-{name}"), &self.folder);
        if stated.as_ref() == Some(name) || !has_data_in_project(&project.app) {
            return Ok(());
        }
        Err(CommandFailure::local_with_hint(
            format!("grain {name} has the data of `{}`", clean(former)),
            format!(
                "write another `name:` at the top of the compose file, or `name: {name}` if it is the same project"
            ),
        ))
    }

    /// Returns the manifest that the project has in every cluster.
    pub(super) fn portable(&self, project: &Project) -> Result<Manifest> {
        let network = project.wants_network(None).then_some("network-of-the-cluster");
        app::parse_manifest(&self.locate("x-scrap"), &project.document(None, network))
    }

    fn locate(&self, file: &str) -> String {
        self.prefix.join(file).display().to_string()
    }
}

/// Returns the host name and the colon with which the origin of a local project begins.
fn machine_prefix() -> String {
    format!("{}:", rustix::system::uname().nodename().to_string_lossy())
}

fn refusal(remarks: Vec<Remark>) -> CommandFailure {
    let fault = |Remark { file, line, message, hint }| {
        (file, FieldError { line, hint, ..FieldError::new("", message) })
    };
    CommandFailure::Manifests { faults: remarks.into_iter().map(fault).collect() }
}

fn describe(word: &str, remark: &Remark) -> String {
    let hint =
        remark.hint.as_deref().map(|hint| format!("\n  hint: {}", clean(hint))).unwrap_or_default();
    format!("{word}: {}{hint}", clean(&remark.to_string()))
}

/// Runs a `compose` command.
pub(super) async fn run(ctx: &Ctx, command: ComposeCommand) -> Result<()> {
    match command {
        ComposeCommand::Check { files } => check(ctx, &files),
        ComposeCommand::Show { grain, file } => source::show(ctx, &grain, file.as_deref()).await,
        ComposeCommand::New(args) => super::catalogue::new(ctx, args).await,
        ComposeCommand::Run(args) => {
            super::exec::exec(ctx, ExecArgs { rescue: true, ..args }).await
        }
    }
}

/// Checks a project without a cluster.
fn check(ctx: &Ctx, files: &[PathBuf]) -> Result<()> {
    let checked = LocalProject::open(files, None).and_then(|local| {
        let mut project = local.read(None)?;
        let manifest = local.portable(&project)?;
        project.note_sizes(None, &manifest);
        Ok(project)
    });
    let project = checked.map_err(|failure| {
        ctx.print_failure(&failure);
        CommandFailure::Status(Exit::Usage.code())
    })?;
    let list = |all: &[Remark]| {
        let item = |it: &Remark| json!({"file": it.file, "line": it.line, "message": it.message, "hint": it.hint});
        all.iter().map(item).collect::<Vec<_>>()
    };
    let services: Vec<&str> = project.app.services.keys().map(String::as_str).collect();
    let result = json!({"grain": project.name, "services": services, "notices": list(&project.notices), "missing": list(&project.missing)});
    show::text(ctx, &result, |_| {
        let notices = project.notices.iter().map(|it| describe("note", it) + "\n");
        let missing = project.missing.iter().map(|it| describe("missing", it) + "\n");
        let when =
            if project.missing.is_empty() { "" } else { ", when nothing is missing any more" };
        let verdict =
            format!("SCRAP can run it as grain {} ({}){when}\n", project.name, services.join(", "));
        notices.chain(missing).chain([verdict]).collect()
    })
}

/// Converts the reason why a project must not change its grain.
pub(super) fn refused(Refused { message, hint }: Refused) -> CommandFailure {
    CommandFailure::local_with_hint(message, hint)
}

/// A project with what it makes of its grain.
pub(super) struct Merged {
    pub(super) manifest: Manifest,
    /// Where the grain will differ from the project.
    pub(super) differences: Vec<String>,
    pub(super) is_new: bool,
}

/// Translates a project together with its grain, if that exists.
pub(super) async fn read_for_cluster(
    ctx: &Ctx,
    local: &LocalProject,
    mode: MergeMode,
) -> Result<(Project, Merged)> {
    let present = match app::present_grain(ctx, &local.name()?).await {
        // The errors of the project come first.
        Err(failure) => return local.read(None).and(Err(failure)),
        Ok(present) => present,
    };
    let mut project = local.read(present.as_ref().and_then(Manifest::app))?;
    let merged = merge(ctx, local, &mut project, present.as_ref(), mode).await?;
    Ok((project, merged))
}

/// Lets the cluster merge a project into its grain, and prints the notices of the project.
pub(super) async fn merge(
    ctx: &Ctx,
    local: &LocalProject,
    project: &mut Project,
    present: Option<&Manifest>,
    mode: MergeMode,
) -> Result<Merged> {
    if !project.missing.is_empty() {
        return Err(refusal(project.missing.clone()));
    }
    let hint = "add `x-scrap: {network: {name: NAME}}` to the compose file";
    let network = match project.wants_network(present) {
        true => app::default_network(ctx, project.second_network(), hint).await?,
        false => None,
    };
    let definition = project.definition(present, network.as_deref());
    project.source.applied =
        Some(AppliedProject { definition, origin: local.origin(), ..AppliedProject::default() });
    let body = MergeBody { source: project.source.clone(), mode };
    let path = ["grains", project.name.as_str(), "merge"];
    let without_history = || merge_without_history(&body.source, present, mode).map_err(refused);
    let merged: MergedView = match present {
        None => without_history()?,
        Some(_) => match ctx.client.post(&path, &body).await {
            // A leader of version 0.1.7 lacks this route.
            Err(failure) if failure.has_code(Code::NotFound) => without_history()?,
            response => response?,
        },
    };
    if let Some(former) = merged.former_origin.filter(|_| mode != MergeMode::Update) {
        local.require_own_data(project, &former, merged.applied.copied.as_ref())?;
    }
    project.source.applied = Some(merged.applied);
    let manifest = app::parse_manifest(&local.locate("x-scrap"), &merged.manifest)?;
    project.note_sizes(present, &manifest);
    project.notices.iter().for_each(|notice| ctx.print.note(&describe("note", notice)));
    merged.notices.iter().for_each(|it| ctx.print.note(&format!("note: {}", clean(it))));
    Ok(Merged { manifest, differences: merged.notices, is_new: present.is_none() })
}
