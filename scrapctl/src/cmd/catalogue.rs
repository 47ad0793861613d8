//! Implements `compose new`: searches a catalogue, or writes one of its entries as a project.
//!
//! **Never:** write into an existing directory. It can have the only copy of the passwords of a database.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use scrap_compose::catalogue::{
    self, CatalogueEntry, Context, MAIN_FILE, NewProjectBody, NewProjectView,
};
use scrap_schema::api::GrainView;
use serde_json::json;

use super::{Ctx, show};
use crate::cli::{ComposeNewArgs, ListArgs};
use crate::failure::{CommandFailure, Result};
use crate::render::grid::{Cell, Column, Grid};
use crate::render::text::{Theme, Tone, clean};

const COLUMNS: &[Column] = &[
    Column::new("ENTRY", "name"),
    Column::new("VERSION", "version").wide(),
    Column::new("LINK", "link").wide(),
    Column::new("DESCRIPTION", "description"),
];
const DESCRIPTION_WIDTH: usize = 70;

pub(super) async fn new(ctx: &Ctx, args: ComposeNewArgs) -> Result<()> {
    let ComposeNewArgs { words, name, owner, catalogue: source } = args;
    let unreadable = |message: String| {
        CommandFailure::local_with_hint(message, "name another URL or directory with `--catalogue`")
    };
    let words = words.join(" ");
    let found = source.index().await.and_then(|index| catalogue::search(&index, &words));
    let found = found.map_err(unreadable)?;
    let Some(entry) = found.iter().find(|it| it.id == words) else {
        if name.is_some() || owner.is_some() || found.is_empty() && !words.is_empty() {
            return Err(CommandFailure::Missing {
                message: format!("the catalogue `{source}` has no entry `{words}`"),
                hint: "`scrapctl compose new` lists the entries".to_owned(),
            });
        }
        show::list(ctx, &found, |theme| grid(&found, theme), &ListArgs::default(), "no entries")?;
        ctx.print.note(&clean(&format!(
            "note: these entries are from `{source}`, and not tested by SCRAP"
        )));
        ctx.print.note("  hint: `scrapctl compose new ENTRY` writes one as a project");
        return Ok(());
    };
    let texts = source.entry(&entry.id).await.map_err(unreadable)?;
    let grains: Vec<GrainView> = ctx.client.get(&["grains"]).await?;
    let environment = std::env::vars_os()
        .filter_map(|(key, value)| key.into_string().ok().zip(value.into_string().ok()));
    let context = Context {
        source: source.to_string(),
        proxy: grains.iter().find_map(|it| it.spec.program().proxy.clone()),
        grains: grains.into_iter().map(|it| it.metadata.name).collect(),
        environment: environment.collect(),
    };
    let wanted = NewProjectBody { entry: words, name, owner };
    let project = catalogue::new_project(&wanted, &texts, &context)
        .map_err(|(message, hint)| CommandFailure::usage_with_hint(message, hint))?;
    write(&project)?;
    let NewProjectView { name, files, notes } = &project;
    notes.iter().for_each(|note| ctx.print.note(&format!("note: {}", clean(note))));
    let result = json!({"name": name, "files": Vec::from_iter(files.keys()), "notes": notes});
    let text =
        format!("wrote {name}/. Read its files, then run: scrapctl apply -f {name}/{MAIN_FILE}\n");
    let row = |_| Grid::new(&[Column::new("NAME", "name")], vec![vec![Cell::new(name.as_str())]]);
    show::one(ctx, &result, |_| text, row)
}

fn grid(entries: &[CatalogueEntry], theme: Theme) -> Grid {
    let row = |CatalogueEntry { id, version, description, link }: &CatalogueEntry| {
        let start: String = description.chars().take(DESCRIPTION_WIDTH).collect();
        let dots = if start == *description { "" } else { theme.dots() };
        let (id, link) = (Cell::new(id).tone(Tone::Strong), Cell::optional(link.as_ref(), theme));
        vec![id, Cell::new(version), link, Cell::raw(start + dots, description)]
    };
    Grid::new(COLUMNS, entries.iter().map(row).collect())
}

fn write(project: &NewProjectView) -> Result<()> {
    let root = Path::new(project.name.as_str());
    // Bound files can contain passwords, too.
    DirBuilder::new().mode(0o700).create(root).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CommandFailure::usage_with_hint(
            format!("cannot create the directory `{}`: it exists", project.name),
            "choose another name with `--name`",
        ),
        _ => CommandFailure::unwritable(root, error),
    })?;
    // The compose file comes last, so that an interrupted project cannot be applied.
    let mut files = Vec::from_iter(&project.files);
    files.sort_by_key(|(path, _)| *path == MAIN_FILE);
    for (path, text) in files {
        let (mode, path) = (catalogue::mode(path, text), root.join(path));
        let written = std::fs::create_dir_all(path.parent().unwrap_or(root))
            .and_then(|()| super::files::write_new(&path, text, mode));
        if let Err(error) = written {
            // Ignored: the first error is the cause.
            drop(std::fs::remove_dir_all(root));
            return Err(CommandFailure::unwritable(path, error));
        }
    }
    Ok(())
}
