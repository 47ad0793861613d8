//! Implements `apply` and `diff`, and reads manifests from files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use scrap_compose::is_compose;
use scrap_schema::api::{ApplyAction, ApplyView};
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind, parse};
use scrap_schema::operation::OperationState;
use scrap_schema::problem::{Exit, FieldError};
use scrap_schema::spec::app::PrivateValues;
use scrap_schema::strict::{SAVE_AS_UTF8, decode_text};

use super::{Ctx, app, changed_grain, compose, operation, show};
use crate::cli::{ApplyArgs, DiffArgs, FilesArgs, Output, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::CommandFailure;
use crate::render::changes;

/// Applies the manifests in one change.
pub(crate) async fn apply(ctx: &Ctx, args: &ApplyArgs) -> Result<(), CommandFailure> {
    let Request { call, notices, .. } = request(ctx, &args.files, args.dry_run).await?;
    let mut call = call.query_if("checkIndex", args.check_index);
    if args.dry_run {
        call = call.query("dryRun", true);
    }
    let applied: ApplyView = ctx.client.send_for_json(&call).await?;
    finish(ctx, &applied, &notices, args.dry_run, args.wait).await?;
    let new =
        applied.items.iter().filter(|it| it.kind == "Grain" && it.action == ApplyAction::Created);
    // For several grains, `scrapctl ls` lists the addresses.
    if let [only] = new.collect::<Vec<_>>()[..]
        && !args.dry_run
    {
        super::proxy::note_address(ctx, &only.name).await;
    }
    Ok(())
}

/// Prints the result of an `apply`, and waits for its operations. `notices` are those of compose projects.
pub(super) async fn finish(
    ctx: &Ctx,
    applied: &ApplyView,
    notices: &[String],
    is_dry: bool,
    wait: WaitArgs,
) -> Result<(), CommandFailure> {
    print_notes(ctx, applied);
    let print = || {
        show::one(
            ctx,
            &compose::Applied { view: applied, notices },
            |theme| changes::text(applied, is_dry, theme),
            |theme| changes::grid(applied, theme),
        )
    };
    let ids: Vec<_> = applied.items.iter().filter_map(|item| item.operation).collect();
    // These grains restart when their present operation has ended.
    let later = applied.items.iter().filter(|it| it.operation.is_none() && !it.restart.is_empty());
    let later: Vec<&Name> = later.map(|item| &item.name).collect();
    if is_dry || wait.no_wait || ids.is_empty() && later.is_empty() {
        return print();
    }
    if ctx.is_for_people() {
        print()?;
    }
    let begun = async {
        let mut begun = operation::read_all(ctx, &ids, ids.len()).await?;
        for grain in later {
            begun.extend(changed_grain::start_of(ctx, grain.as_str()).await?);
        }
        Ok::<_, CommandFailure>(begun)
    };
    if ctx.is_for_people() {
        return operation::finish_start(ctx, begun.await?, wait).await;
    }
    // Programs get one JSON or YAML document with the changes. The exit status shows whether the operations succeeded.
    let ended = async { operation::watch(ctx, begun.await?, Some(operation::START_LIMIT)).await };
    let ended = ended.await;
    print()?;
    operation::check_ended(ctx, ended?, OperationState::Succeeded).await
}

/// Prints the warnings of an `apply`. Programs find them in the result.
fn print_notes(ctx: &Ctx, applied: &ApplyView) {
    for note in applied.notes.iter().filter(|_| ctx.is_for_people()) {
        ctx.print.note(&format!("note: {}", ctx.clock().localize(note)));
    }
}

/// Prints the warnings about the new manifest of a grain. There are none for users who may not use `apply`.
pub(super) async fn note_change(ctx: &Ctx, grain: &Manifest) {
    let call = ApiCall::post(&["apply"]).query("dryRun", true).json(&[grain]);
    let planned: Result<ApplyView, CommandFailure> = ctx.client.send_for_json(&call).await;
    if let Ok(planned) = planned {
        print_notes(ctx, &planned);
    }
}

/// Shows what `apply` would change.
pub(crate) async fn diff(ctx: &Ctx, args: &DiffArgs) -> Result<(), CommandFailure> {
    let Request { call, notices, secrets } = request(ctx, &args.files, true).await?;
    let mut applied: ApplyView = ctx.client.send_for_json(&call.query("dryRun", true)).await?;
    for (manifest, values) in &secrets {
        app::add_edits(ctx, &mut applied, manifest, values).await;
    }
    print_notes(ctx, &applied);
    match ctx.settings.output {
        Output::Table | Output::Wide => {
            ctx.print.out(&changes::diff(&applied, ctx.print.out_theme()))?;
        }
        Output::Json | Output::Yaml | Output::Name | Output::Csv => show::one(
            ctx,
            &compose::Applied { view: &applied, notices: &notices },
            |theme| changes::diff(&applied, theme),
            |theme| changes::grid(&applied, theme),
        )?,
    }
    if applied.changed { Err(CommandFailure::Status(Exit::Failed.code())) } else { Ok(()) }
}

/// The call that applies some files, with the notices and the secrets of the compose projects among them.
struct Request {
    call: ApiCall,
    notices: Vec<String>,
    secrets: Vec<(Manifest, PrivateValues)>,
}

/// Creates the request. Unless `is_dry`, first gives the cluster the images and secrets that applications need.
async fn request(ctx: &Ctx, files: &FilesArgs, is_dry: bool) -> Result<Request, CommandFailure> {
    let (composed, texts): (Vec<_>, _) = read_texts(&files.file, files.recursive)?
        .into_iter()
        .partition(|(_, text)| is_compose(text));
    let mut manifests = parse_texts(texts)?;
    let (mut secrets, mut notices) = (Vec::new(), Vec::new());
    for project in projects(ctx, composed, &files.file)? {
        let (manifest, values) = compose::for_cluster(ctx, &project, &mut notices).await?;
        secrets.push((manifest.clone(), values));
        manifests.push(manifest);
    }
    for manifest in &mut manifests {
        app::pin_images(ctx, manifest, !is_dry).await?;
    }
    for (manifest, values) in secrets.iter().filter(|_| !is_dry) {
        app::store_secret(ctx, manifest, values).await?;
    }
    let prune = files.prune.as_ref().map(|(key, value)| format!("{key}={value}"));
    let call = ApiCall::post(&["apply"]).json(&manifests).query_if("prune", prune);
    Ok(Request { call, notices, secrets })
}

/// Groups compose files into projects. A file with a default name begins a project, and other files of the command line
/// override the one before them.
fn projects(
    ctx: &Ctx,
    files: Vec<(String, String)>,
    named: &[PathBuf],
) -> Result<Vec<Vec<PathBuf>>, CommandFailure> {
    let mut projects: Vec<Vec<PathBuf>> = Vec::new();
    for file in files.into_iter().map(|(name, _)| PathBuf::from(name)) {
        let stem = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        match (stem.trim_start_matches("docker-"), named.contains(&file), projects.last_mut()) {
            ("compose", _, _) | (_, true, None) => projects.push(vec![file]),
            (_, true, Some(project)) => project.push(file),
            // Its project reads it.
            ("compose.override", false, _) => (),
            (_, false, _) => ctx.print.note(&format!(
                "note: {} is left out; to apply it, name it with -f",
                file.display()
            )),
        }
    }
    Ok(projects)
}

/// Reads a file that contains exactly one grain.
pub(crate) fn read_single_grain(file: &Path) -> Result<Manifest, CommandFailure> {
    let manifests = read(std::slice::from_ref(&file.to_owned()), false)?;
    let [manifest] = <[Manifest; 1]>::try_from(manifests).map_err(|all| {
        CommandFailure::usage(format!("expected one grain, found {} manifests", all.len()))
    })?;
    if let ManifestKind::Grain(_) = manifest.kind {
        return Ok(manifest);
    }
    Err(CommandFailure::usage(format!("expected a Grain, found a {}", manifest.kind.name())))
}

/// Reads all manifests from files, directories and stdin. Reports all errors at once.
pub(crate) fn read(paths: &[PathBuf], recursive: bool) -> Result<Vec<Manifest>, CommandFailure> {
    parse_texts(read_texts(paths, recursive)?)
}

fn parse_texts(texts: Vec<(String, String)>) -> Result<Vec<Manifest>, CommandFailure> {
    let mut manifests = Vec::new();
    let mut faults = Vec::new();
    let mut seen: BTreeMap<(String, String), String> = BTreeMap::new();
    for (name, text) in texts {
        match parse(&name, &text) {
            Ok(parsed) => {
                for manifest in parsed {
                    let key = (manifest.kind.name().to_owned(), manifest.metadata.name.to_string());
                    let place = format!("{name}:{}", manifest.line);
                    if let Some(first) = seen.insert(key, place) {
                        faults.push((name.clone(), duplicate_error(&manifest, &first)));
                    }
                    manifests.push(manifest);
                }
            }
            Err(errors) => {
                let fields = errors.field_errors().into_iter();
                faults.extend(fields.map(|fault| (name.clone(), fault)));
            }
        }
    }
    if faults.is_empty() { Ok(manifests) } else { Err(CommandFailure::Manifests { faults }) }
}

fn duplicate_error(manifest: &Manifest, first: &str) -> FieldError {
    let (kind, name) = (manifest.kind.name(), &manifest.metadata.name);
    FieldError {
        line: Some(manifest.line),
        ..FieldError::new("", format!("{kind} `{name}` is defined twice, first in {first}"))
    }
}

fn read_texts(paths: &[PathBuf], recursive: bool) -> Result<Vec<(String, String)>, CommandFailure> {
    let mut texts = Vec::new();
    for path in paths {
        if path.as_os_str() == "-" {
            let bytes = compose::stdin()
                .map_err(|error| CommandFailure::local(format!("cannot read stdin: {error}")))?;
            texts.push(decode("-".to_owned(), bytes)?);
        } else if path.is_dir() {
            let before = texts.len();
            read_folder(path, recursive, &mut texts)?;
            if texts.len() == before {
                let hint = empty_folder_hint(path, recursive);
                let message =
                    format!("there is no .yaml, .yml or .json file in `{}`", path.display());
                return Err(CommandFailure::Usage { message, hint });
            }
        } else {
            texts.push(read_file(path)?);
        }
    }
    Ok(texts)
}

/// Returns why no manifest was found in a folder: a file has a similar extension, or it is in a subdirectory.
fn empty_folder_hint(folder: &Path, recursive: bool) -> Option<String> {
    let entries = std::fs::read_dir(folder).ok()?.flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut paths: Vec<PathBuf> = visible.map(|entry| entry.path()).collect();
    paths.sort();
    let is_similar = |path: &&PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        path.is_file() && [".yaml", ".yml", ".json"].iter().any(|it| name.contains(it))
    };
    if let Some(similar) = paths.iter().find(is_similar) {
        let file = similar.display();
        return Some(format!("rename `{file}` so that its name ends with .yaml, in small letters"));
    }
    let has_folders = !recursive && paths.iter().any(|path| path.is_dir());
    has_folders.then(|| "use -R to read subdirectories".to_owned())
}

fn read_file(path: &Path) -> Result<(String, String), CommandFailure> {
    let failed = |source| CommandFailure::unreadable(path, source);
    decode(path.display().to_string(), &std::fs::read(path).map_err(failed)?)
}

/// Returns the name of a file and its text.
fn decode(name: String, bytes: &[u8]) -> Result<(String, String), CommandFailure> {
    match decode_text(bytes) {
        Ok(text) => Ok((name, text)),
        Err(error) => {
            let fault = FieldError::new("", error.to_string()).with_hint(SAVE_AS_UTF8);
            let fault = FieldError { line: Some(error.line), ..fault };
            Err(CommandFailure::Manifests { faults: vec![(name, fault)] })
        }
    }
}

/// Reads the manifests in a directory, sorted by name, so that the order is the same on every machine.
fn read_folder(
    path: &Path,
    recursive: bool,
    texts: &mut Vec<(String, String)>,
) -> Result<(), CommandFailure> {
    let failed = |source| CommandFailure::unreadable(path, source);
    let mut entries: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(path).map_err(failed)? {
        entries.push(entry.map_err(failed)?.path());
    }
    entries.sort();
    for entry in entries {
        let hidden = entry.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
        if hidden {
            continue;
        }
        // Do not follow links to directories: they could form a loop.
        let is_link = entry.symlink_metadata().is_ok_and(|meta| meta.is_symlink());
        if entry.is_dir() {
            if recursive && !is_link {
                read_folder(&entry, recursive, texts)?;
            }
        } else if entry.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json") {
            texts.push(read_file(&entry)?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
