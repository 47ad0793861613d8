//! Implements `get`, `edit` and `explain`, which work on the manifests of objects of any kind.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use scrap_schema::api::{GrainView, MetadataView, NetworkView, NodeView, PolicyView, TargetView};
use scrap_schema::id::Name;
use scrap_schema::manifest::schema::{self, Explanation};
use scrap_schema::manifest::{Manifest, ManifestKind, Metadata};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::names::Noun;
use super::{Ctx, changed_grain, manifest, operation, show};
use crate::cli::{EditArgs, GetArgs, ObjectKind, Output, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::CommandFailure;
use crate::render::grid::Grid;
use crate::render::text::Theme;
use crate::render::{grains, networks, nodes, policies, targets};

/// An object that has a manifest.
trait Object: Serialize + DeserializeOwned {
    const NOUN: Noun;
    fn grid(all: &[Self], theme: Theme) -> Grid;
    fn manifest(&self) -> Manifest;
}

impl Object for GrainView {
    const NOUN: Noun = Noun::Grain;
    fn grid(all: &[Self], theme: Theme) -> Grid {
        grains::grid(all, theme)
    }
    fn manifest(&self) -> Manifest {
        writable_part(&self.metadata, ManifestKind::Grain(self.spec.clone()))
    }
}

impl Object for NodeView {
    const NOUN: Noun = Noun::Node;
    fn grid(all: &[Self], theme: Theme) -> Grid {
        nodes::grid(all, theme)
    }
    fn manifest(&self) -> Manifest {
        writable_part(&self.metadata, ManifestKind::Node(self.spec.clone()))
    }
}

impl Object for PolicyView {
    const NOUN: Noun = Noun::Policy;
    fn grid(all: &[Self], theme: Theme) -> Grid {
        policies::grid(all, theme)
    }
    fn manifest(&self) -> Manifest {
        writable_part(&self.metadata, ManifestKind::Policy(self.spec.clone()))
    }
}

impl Object for NetworkView {
    const NOUN: Noun = Noun::Network;
    fn grid(all: &[Self], theme: Theme) -> Grid {
        networks::grid(all, theme)
    }
    fn manifest(&self) -> Manifest {
        writable_part(&self.metadata, ManifestKind::Network(self.spec.clone()))
    }
}

impl Object for TargetView {
    const NOUN: Noun = Noun::Target;
    fn grid(all: &[Self], theme: Theme) -> Grid {
        targets::grid(all, theme)
    }
    fn manifest(&self) -> Manifest {
        writable_part(&self.metadata, ManifestKind::Target(self.spec.clone()))
    }
}

/// Returns the part of an object that a user can write.
fn writable_part(view: &MetadataView, kind: ManifestKind) -> Manifest {
    let metadata = Metadata {
        name: view.name.clone(),
        labels: view.labels.clone(),
        annotations: view.annotations.clone().into_iter().collect::<BTreeMap<_, _>>(),
    };
    Manifest { metadata, kind, line: 1 }
}

/// Prints objects.
pub(crate) async fn get(ctx: &Ctx, args: &GetArgs) -> Result<(), CommandFailure> {
    match args.kind {
        ObjectKind::Grain => get_kind::<GrainView>(ctx, args).await,
        ObjectKind::Node => get_kind::<NodeView>(ctx, args).await,
        ObjectKind::Policy => get_kind::<PolicyView>(ctx, args).await,
        ObjectKind::Network => get_kind::<NetworkView>(ctx, args).await,
        ObjectKind::Target => get_kind::<TargetView>(ctx, args).await,
    }
}

async fn get_kind<T: Object>(ctx: &Ctx, args: &GetArgs) -> Result<(), CommandFailure> {
    let noun = T::NOUN;
    let objects: Vec<T> = match &args.name {
        Some(name) => {
            let read = ctx.read(ApiCall::get(&[noun.plural(), name.as_str()])).await;
            vec![ctx.with_name_hint(read, &[(noun, name)]).await?]
        }
        None => ctx.read(ApiCall::get(&[noun.plural()])).await?,
    };
    if args.bare {
        let manifests: Vec<Manifest> = objects.iter().map(Object::manifest).collect();
        return print(ctx, args, &manifests, |theme| T::grid(&objects, theme));
    }
    print(ctx, args, &objects, |theme| T::grid(&objects, theme))
}

/// Prints a named object alone, and several objects as a list. In YAML, each object is a separate document, so that the
/// output can be split.
fn print<S: Serialize>(
    ctx: &Ctx,
    args: &GetArgs,
    items: &[S],
    grid: impl FnOnce(Theme) -> Grid,
) -> Result<(), CommandFailure> {
    match (ctx.settings.output, items) {
        (Output::Json, [only]) if args.name.is_some() => show::json(ctx, only),
        (Output::Yaml, _) => show::manifests(ctx, items),
        // Without an output format, manifests are printed as YAML.
        (Output::Table | Output::Wide, _) if args.bare => show::manifests(ctx, items),
        (Output::Table | Output::Wide | Output::Json | Output::Name | Output::Csv, _) => {
            show::list(ctx, items, grid, &args.list, "there are no objects of this kind")
        }
    }
}

/// Opens a manifest in an editor and applies the changes.
pub(crate) async fn edit(ctx: &Ctx, args: &EditArgs) -> Result<(), CommandFailure> {
    match args.kind {
        ObjectKind::Grain => edit_kind::<GrainView>(ctx, &args.name).await,
        ObjectKind::Node => edit_kind::<NodeView>(ctx, &args.name).await,
        ObjectKind::Policy => edit_kind::<PolicyView>(ctx, &args.name).await,
        ObjectKind::Network => edit_kind::<NetworkView>(ctx, &args.name).await,
        ObjectKind::Target => edit_kind::<TargetView>(ctx, &args.name).await,
    }
}

async fn edit_kind<T: Object>(ctx: &Ctx, name: &Name) -> Result<(), CommandFailure> {
    let noun = T::NOUN;
    let path = [noun.plural(), name.as_str()];
    let reply =
        ctx.with_name_hint(ctx.client.send(&ApiCall::get(&path)).await, &[(noun, name)]).await?;
    let before = reply.json::<T>()?.manifest();
    let etag = reply.etag.unwrap_or_default();
    let text = show::manifest(&before)?;
    let file = create_edit_file(noun, name, &text)?;
    let changed = match run_editor(ctx, &file).and_then(|()| changed_manifest(&before, &file)) {
        Ok(None) => Ok(false),
        Ok(Some(after)) => {
            if noun == Noun::Grain {
                manifest::note_change(ctx, &after).await;
            }
            ctx.client.send(&ApiCall::put(&path, &etag).json(&after)).await.map(|_| true)
        }
        Err(failure) => Err(failure),
    };
    if changed.is_ok() || !has_other_text(&file, &text) {
        drop(std::fs::remove_file(&file));
    } else {
        // Keep the work of the user.
        let file = file.display();
        ctx.print
            .err(&format!("your text is kept in {file}; apply it with: scrapctl apply -f {file}"));
    }
    if !changed? {
        ctx.print.note("nothing was changed");
        return Ok(());
    }
    ctx.print.note(&format!("{} {name} is changed", noun.word()));
    if noun != Noun::Grain {
        return Ok(());
    }
    match changed_grain::start_of(ctx, name.as_str()).await? {
        Some(start) => operation::finish_start(ctx, vec![start], WaitArgs::default()).await,
        None => Ok(()),
    }
}

/// Returns whether the user has written something else to the file than it contained.
fn has_other_text(file: &Path, before: &str) -> bool {
    match std::fs::read(file) {
        Ok(text) => text != before.as_bytes(),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

/// Returns the changed manifest, or `None` if nothing was changed.
fn changed_manifest(before: &Manifest, file: &PathBuf) -> Result<Option<Manifest>, CommandFailure> {
    let manifests = manifest::read(std::slice::from_ref(file), false)?;
    let [after] = <[Manifest; 1]>::try_from(manifests).map_err(|all| {
        CommandFailure::usage(format!("expected one manifest, found {}", all.len()))
    })?;
    if after.kind.name() != before.kind.name() || after.metadata.name != before.metadata.name {
        return Err(CommandFailure::Usage {
            message: "kind and name cannot be changed".to_owned(),
            hint: Some(
                "to change a name: `scrapctl rename GRAIN NEW`, `scrapctl node rename NODE NEW`"
                    .to_owned(),
            ),
        });
    }
    let is_unchanged = after.kind == before.kind && after.metadata == before.metadata;
    Ok((!is_unchanged).then_some(after))
}

/// Creates a file with an unpredictable name that only this user can read.
fn create_edit_file(noun: Noun, name: &Name, text: &str) -> Result<PathBuf, CommandFailure> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let unique = uuid::Uuid::now_v7().simple();
    let path = std::env::temp_dir().join(format!("scrap-{}-{name}-{unique}.yaml", noun.word()));
    std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|source| CommandFailure::File {
            what: "cannot write",
            path: path.clone(),
            source,
        })?;
    Ok(path)
}

/// Runs the editor. Its command may contain arguments, separated by spaces. It is not interpreted by a shell.
fn run_editor(ctx: &Ctx, file: &Path) -> Result<(), CommandFailure> {
    // Ctrl-C can be a command of the editor. Without a handler, it would end this process.
    let _interrupted = operation::wait_for_interrupt();
    let editor = ctx.settings.environment.editor.as_deref().unwrap_or("vi");
    let mut words = editor.split_whitespace();
    let program = words.next().unwrap_or("vi");
    let failed = |reason: String| CommandFailure::Local {
        message: format!("the editor `{editor}` {reason}"),
        hint: Some("set VISUAL or EDITOR to the editor that you want".to_owned()),
    };
    let status = Command::new(program)
        .args(words)
        .arg(file)
        .status()
        .map_err(|error| failed(format!("cannot be started: {error}")))?;
    if status.success() { Ok(()) } else { Err(failed(format!("ended with {status}"))) }
}

/// Prints the description of a manifest field.
pub(crate) fn explain(ctx: &Ctx, field: &str) -> Result<(), CommandFailure> {
    let explanation = schema::explain(field)
        .map_err(|error| CommandFailure::Usage { message: error.detail, hint: Some(error.hint) })?;
    let text = |_: Theme| Explanation::to_string(&explanation);
    show::text(ctx, &explanation, text)
}

#[cfg(test)]
mod tests;
