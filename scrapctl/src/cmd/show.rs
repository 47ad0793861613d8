//! Prints values in the selected output format.

use scrap_schema::manifest::ManifestForm;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Ctx;
use crate::cli::{ListArgs, Output};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::grid::Grid;
use crate::render::text::{LocalClock, Theme, clean_json, is_unsafe};

/// Prints the rows of a value, or a note if a table would be empty. JSON and YAML contain the whole value.
pub(crate) fn list<T: Serialize + ?Sized>(
    ctx: &Ctx,
    items: &T,
    grid: impl FnOnce(Theme) -> Grid,
    list: &ListArgs,
    nothing: &str,
) -> Result<()> {
    let theme = ctx.print.out_theme();
    match ctx.settings.output {
        Output::Json => json(ctx, &items),
        Output::Yaml => yaml(ctx, &items),
        Output::Name => ctx.print.out(&grid(theme).names(list)?),
        Output::Csv => ctx.print.out(&grid(theme).csv(list)?),
        form @ (Output::Table | Output::Wide) => {
            let grid = grid(theme);
            if grid.is_empty() {
                ctx.print.note(nothing);
                return Ok(());
            }
            ctx.print.out(&grid.table(list, form == Output::Wide, theme)?)
        }
    }
}

/// Reads a list of objects and prints it.
pub(crate) async fn read_list<T: Serialize + DeserializeOwned>(
    ctx: &Ctx,
    call: ApiCall,
    grid: fn(&[T], &LocalClock, Theme) -> Grid,
    args: &ListArgs,
    nothing: &str,
) -> Result<()> {
    let all: Vec<T> = ctx.read(call).await?;
    list(ctx, &all, |theme| grid(&all, &ctx.clock(), theme), args, nothing)
}

/// Prints one object, with all details in the table formats.
pub(crate) fn one<T: Serialize>(
    ctx: &Ctx,
    item: &T,
    text: impl FnOnce(Theme) -> String,
    grid: impl FnOnce(Theme) -> Grid,
) -> Result<()> {
    if ctx.is_for_people() {
        return ctx.print.out(&text(ctx.print.out_theme()));
    }
    list(ctx, item, grid, &ListArgs::default(), "")
}

/// Prints a value that has no rows: as text, JSON or YAML.
pub(crate) fn text<T: Serialize>(
    ctx: &Ctx,
    item: &T,
    text: impl FnOnce(Theme) -> String,
) -> Result<()> {
    match ctx.settings.output {
        Output::Json => json(ctx, item),
        Output::Yaml => yaml(ctx, item),
        Output::Table | Output::Wide => ctx.print.out(&text(ctx.print.out_theme())),
        Output::Name | Output::Csv => Err(CommandFailure::usage_with_hint(
            "this command does not support `-o name` and `-o csv`",
            "use -o json or -o yaml",
        )),
    }
}

/// Prints indented JSON.
pub(crate) fn json<T: Serialize>(ctx: &Ctx, item: &T) -> Result<()> {
    let text = serde_json::to_string_pretty(item).map_err(unserializable)?;
    ctx.print.out(&clean_json(&text))
}

/// Prints one YAML document.
pub(crate) fn yaml<T: Serialize>(ctx: &Ctx, item: &T) -> Result<()> {
    ctx.print.out(&to_yaml(item)?)
}

/// Prints manifests, or objects of the API in the form of manifests: one YAML document per item.
pub(crate) fn manifests<T: Serialize>(ctx: &Ctx, items: &[T]) -> Result<()> {
    let documents: Vec<String> = items.iter().map(manifest).collect::<Result<_, _>>()?;
    ctx.print.out(&documents.join("---\n"))
}

/// Returns a manifest as YAML.
pub(crate) fn manifest<T: Serialize>(item: &T) -> Result<String> {
    to_yaml(&ManifestForm(item))
}

/// Returns a value as YAML.
pub(super) fn to_yaml<T: Serialize>(item: &T) -> Result<String> {
    let text = serde_saphyr::to_string(item).map_err(unserializable)?;
    if text.chars().any(|character| character != '\n' && is_unsafe(character)) {
        // The YAML writer does not escape all control characters. Return escaped JSON instead, which is valid YAML.
        let json = serde_json::to_string_pretty(item).map_err(unserializable)?;
        return Ok(format!("{}\n", clean_json(&json)));
    }
    Ok(if text.ends_with('\n') { text } else { format!("{text}\n") })
}

fn unserializable(error: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::local(format!("cannot serialize the response: {error}"))
}
