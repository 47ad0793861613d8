//! Implements `get`, `edit` and `explain`, which work on the manifests of objects of any kind.

use std::path::{Path, PathBuf};
use std::process::Command;

use scrap_schema::for_each_kind;
use scrap_schema::id::Name;
use scrap_schema::kind::{Grains, Kind, Noun};
use scrap_schema::manifest::Manifest;
use scrap_schema::manifest::schema::{self, Explanation};
use scrap_schema::text::shell_word;
use serde::Serialize;

use super::kinds::Object;
use super::{Ctx, app, changed_grain, files, manifest, operation, show};
use crate::cli::{EditArgs, GetArgs, Output, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::grid::Grid;
use crate::render::text::Theme;

/// Prints objects.
pub(crate) async fn get(ctx: &Ctx, args: &GetArgs) -> Result<()> {
    for_each_kind!(|K| if args.kind == K::NOUN {
        get_kind::<K>(ctx, args).await?
    });
    Ok(())
}

async fn get_kind<K: Object>(ctx: &Ctx, args: &GetArgs) -> Result<()> {
    let noun = K::NOUN;
    let objects: Vec<K::View> = match &args.name {
        Some(name) => vec![ctx.read_object(noun, name, &[]).await?],
        None => ctx.read(ApiCall::get(&[noun.plural])).await?,
    };
    if args.bare {
        let manifests: Vec<Manifest> = objects.iter().map(K::manifest).collect();
        return print(ctx, args, &manifests, |theme| K::grid(&objects, theme));
    }
    print(ctx, args, &objects, |theme| K::grid(&objects, theme))
}

/// Prints a named object alone, and several objects as a list. In YAML, each object is a separate document, so that the
/// output can be split.
fn print<S: Serialize>(
    ctx: &Ctx,
    args: &GetArgs,
    items: &[S],
    grid: impl FnOnce(Theme) -> Grid,
) -> Result<()> {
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
pub(crate) async fn edit(ctx: &Ctx, args: &EditArgs) -> Result<()> {
    for_each_kind!(|K| if args.kind == K::NOUN {
        edit_kind::<K>(ctx, &args.name).await?
    });
    Ok(())
}

async fn edit_kind<K: Object>(ctx: &Ctx, name: &Name) -> Result<()> {
    let noun = K::NOUN;
    let path = [noun.plural, name.as_str()];
    let reply = ctx.send_about(noun, name, &ApiCall::get(&path)).await?;
    let before = K::manifest(&reply.json()?);
    let etag = reply.etag.unwrap_or_default();
    let text = show::manifest(&before)?;
    let file = create_edit_file(noun, name, &text)?;
    let changed = match run_editor(ctx, &file).and_then(|()| changed_manifest(&before, &file)) {
        Ok(None) => Ok(false),
        Ok(Some(mut after)) => {
            async {
                app::pin_images(ctx, &mut after, true).await?;
                if noun == Grains::NOUN {
                    manifest::note_change(ctx, &after).await;
                }
                let call = ApiCall::put(&path).header("if-match", &etag).json(&after);
                ctx.client.send(&call).await.map(|_| true)
            }
            .await
        }
        Err(failure) => Err(failure),
    };
    if changed.is_ok() || !has_other_text(&file, &text) {
        drop(std::fs::remove_file(&file));
    } else {
        // Keep the work of the user.
        let file = shell_word(file.display());
        ctx.print
            .err(&format!("your text is kept in {file}; apply it with: scrapctl apply -f {file}"));
    }
    if !changed? {
        ctx.print.note("nothing was changed");
        return Ok(());
    }
    ctx.print.note(&format!("{} {name} is changed", noun.word));
    if noun != Grains::NOUN {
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
fn changed_manifest(before: &Manifest, file: &PathBuf) -> Result<Option<Manifest>> {
    let manifests = manifest::read(std::slice::from_ref(file), false)?;
    let [after] = <[Manifest; 1]>::try_from(manifests).map_err(|all| {
        CommandFailure::usage(format!("expected one manifest, found {}", all.len()))
    })?;
    if after.kind.name() != before.kind.name() || after.metadata.name != before.metadata.name {
        return Err(CommandFailure::usage_with_hint(
            "kind and name cannot be changed",
            "to change a name: `scrapctl rename GRAIN NEW`, `scrapctl node rename NODE NEW`",
        ));
    }
    let is_unchanged = after.kind == before.kind && after.metadata == before.metadata;
    Ok((!is_unchanged).then_some(after))
}

/// Creates a file with an unpredictable name that only this user can read.
fn create_edit_file(noun: Noun, name: &Name, text: &str) -> Result<PathBuf> {
    let unique = uuid::Uuid::now_v7().simple();
    let path = std::env::temp_dir().join(format!("scrap-{}-{name}-{unique}.yaml", noun.word));
    files::write_new(&path, text, 0o600)
        .map_err(|source| CommandFailure::unwritable(&path, source))?;
    Ok(path)
}

/// Runs the editor. Its command may contain arguments, separated by spaces. It is not interpreted by a shell.
fn run_editor(ctx: &Ctx, file: &Path) -> Result<()> {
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
pub(crate) fn explain(ctx: &Ctx, field: &str) -> Result<()> {
    let explanation = schema::explain(field)
        .map_err(|error| CommandFailure::Usage { message: error.detail, hint: Some(error.hint) })?;
    let text = |_: Theme| Explanation::to_string(&explanation);
    show::text(ctx, &explanation, text)
}

#[cfg(test)]
mod tests;
