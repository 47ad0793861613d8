//! Prints values in the selected output format.

use scrap_schema::manifest::ManifestForm;
use serde::Serialize;

use super::Ctx;
use crate::cli::{ListArgs, Output};
use crate::failure::{CommandFailure, Result};
use crate::render::grid::Grid;
use crate::render::text::{Theme, clean_json, is_unsafe};

/// Prints a list of objects, or a note if a table would be empty.
pub(crate) fn list<T: Serialize>(
    ctx: &Ctx,
    items: &[T],
    grid: impl FnOnce(Theme) -> Grid,
    list: &ListArgs,
    nothing: &str,
) -> Result<()> {
    match ctx.settings.output {
        Output::Json => json(ctx, &items),
        Output::Yaml => yaml(ctx, &items),
        form @ (Output::Table | Output::Wide | Output::Name | Output::Csv) => {
            let grid = grid(ctx.print.out_theme());
            if grid.is_empty() && ctx.is_for_people() {
                ctx.print.note(nothing);
                return Ok(());
            }
            rows(ctx, &grid, list, form)
        }
    }
}

/// Prints one object, with all details in the table formats.
pub(crate) fn one<T: Serialize>(
    ctx: &Ctx,
    item: &T,
    text: impl FnOnce(Theme) -> String,
    grid: impl FnOnce(Theme) -> Grid,
) -> Result<()> {
    match ctx.settings.output {
        Output::Json => json(ctx, item),
        Output::Yaml => yaml(ctx, item),
        Output::Table | Output::Wide => ctx.print.out(&text(ctx.print.out_theme())),
        form @ (Output::Name | Output::Csv) => {
            rows(ctx, &grid(ctx.print.out_theme()), &ListArgs::default(), form)
        }
    }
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

fn rows(ctx: &Ctx, grid: &Grid, list: &ListArgs, form: Output) -> Result<()> {
    let text = match form {
        Output::Csv => grid.csv(list)?,
        Output::Name => grid.names(list)?,
        Output::Wide => grid.table(list, true, ctx.print.out_theme())?,
        Output::Table | Output::Json | Output::Yaml => {
            grid.table(list, false, ctx.print.out_theme())?
        }
    };
    ctx.print.out(&text)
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
