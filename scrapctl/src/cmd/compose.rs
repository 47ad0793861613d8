//! Reads compose projects: implements `compose check`, and makes the manifest of a project for `apply`.

use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use scrap_compose::{Entry, Files, Project, Remark};
use scrap_schema::api::ApplyView;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::problem::{Exit, FieldError};
use scrap_schema::spec::app::{App, PrivateValues};
use serde::Serialize;
use serde_json::json;

use super::{Ctx, app, show};
use crate::failure::CommandFailure;
use crate::render::text::clean;

/// No file of a project is read beyond this size. The reader of projects rejects much smaller ones.
const FILE_MAX: u64 = 16 << 20;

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

/// The folder of a project on this machine.
struct Folder(PathBuf);

impl Files for Folder {
    fn read(&self, path: &str) -> io::Result<Entry> {
        if path == "-" {
            return Ok(Entry::File { mode: 0o644, content: stdin()?.to_vec() });
        }
        let path = self.0.join(path);
        let about = std::fs::metadata(&path)?;
        if about.is_dir() {
            let names = std::fs::read_dir(path)?
                .map(|it| Ok(it?.file_name().to_string_lossy().into_owned()));
            return names.collect::<io::Result<_>>().map(Entry::Folder);
        }
        if !about.is_file() {
            return Err(io::Error::other("it is neither a file nor a folder"));
        }
        let mut content = Vec::new();
        std::fs::File::open(path)?.take(FILE_MAX).read_to_end(&mut content)?;
        Ok(Entry::File { mode: about.permissions().mode() & 0o777, content })
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// Reads the project of a compose file and of the files that override it. `present` is what it replaces.
fn read(files: &[PathBuf], present: Option<&App>) -> Result<Project, CommandFailure> {
    let first = files.first().ok_or_else(|| CommandFailure::usage("no compose file is given"))?;
    let absolute =
        |path: &Path| std::path::absolute(path).map_err(|it| CommandFailure::unreadable(path, it));
    let folder = absolute(first)?.parent().unwrap_or(Path::new("/")).to_owned();
    let mut names = Vec::new();
    for file in files {
        // As with Docker, a project from stdin has the working directory as its folder.
        if file.as_os_str() == "-" {
            names.push("-".to_owned());
            continue;
        }
        std::fs::metadata(file).map_err(|error| CommandFailure::unreadable(file, error))?;
        let path = absolute(file)?;
        names.push(path.strip_prefix(&folder).unwrap_or(&path).to_string_lossy().into_owned());
    }
    let resolved = folder.canonicalize().unwrap_or_else(|_| folder.clone());
    let name = resolved.file_name().unwrap_or_default().to_string_lossy();
    scrap_compose::translate(&names, &name, &Folder(folder), present).map_err(refusal)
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

/// Checks a project without a cluster.
pub(super) fn check(ctx: &Ctx, files: &[PathBuf]) -> Result<(), CommandFailure> {
    let checked = read(files, None).and_then(|mut project| {
        let network = project.wants_network(None).then_some("network-of-the-cluster");
        let manifest = app::parse_manifest("x-scrap", &project.document(None, network))?;
        project.note_sizes(None, &manifest);
        Ok(project)
    });
    let project = match checked {
        Ok(project) => project,
        Err(failure) => {
            let (clock, theme) = (ctx.clock(), ctx.print.err_theme());
            ctx.print.err(&crate::render::failure::text(&failure, false, &clock, theme));
            return Err(CommandFailure::Status(Exit::Usage.code()));
        }
    };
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

/// Returns the manifest of a project for this cluster, and the content of its secret. Adds its notices to `notices`.
pub(super) async fn for_cluster(
    ctx: &Ctx,
    files: &[PathBuf],
    notices: &mut Vec<String>,
) -> Result<(Manifest, PrivateValues), CommandFailure> {
    let mut project = read(files, None)?;
    let present = app::present_grain(ctx, &project.name).await?;
    if let Some(ManifestKind::Grain(spec)) = present.as_ref().map(|it| &it.kind) {
        project = read(files, spec.app.as_ref())?;
    }
    if !project.missing.is_empty() {
        return Err(refusal(project.missing));
    }
    if app::has_older_nodes(ctx).await? {
        project.for_older_nodes();
    }
    let hint = "add `x-scrap: {network: {name: NAME}}` to the compose file";
    let network = match project.wants_network(present.as_ref()) {
        true => app::default_network(ctx, project.second_network(), hint).await?,
        false => None,
    };
    let document = project.document(present.as_ref(), network.as_deref());
    let manifest = app::parse_manifest("x-scrap", &document)?;
    project.note_sizes(present.as_ref(), &manifest);
    project.notices.iter().for_each(|notice| ctx.print.note(&describe("note", notice)));
    notices.extend(project.notices.iter().map(Remark::to_string));
    Ok((manifest, project.private))
}
