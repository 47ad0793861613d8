//! Lists what `import` can take from the Docker of this machine. Needs no cluster.

use std::collections::{BTreeMap, BTreeSet};

use scrap_compose::docker::Container;
use scrap_schema::unit::Bytes;
use serde::Serialize;

use super::{Source, docker, journal};
use crate::cli::ListArgs;
use crate::cmd::data::Data;
use crate::cmd::{Ctx, show};
use crate::failure::{CommandFailure, Result};
use crate::render::grid::{Cell, Column, Grid};
use crate::render::text::{clean, count, short_size};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("KIND", "kind"),
    Column::new("RUNNING", "running"),
    Column::new("DATA", "size"),
    Column::new("IMPORT", "import"),
];

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Candidate<'a> {
    name: &'a str,
    kind: &'a str,
    containers: usize,
    running: usize,
    /// Whether an import has stopped it.
    stopped_by_import: bool,
    size: Option<Bytes>,
    /// What would differ.
    notices: Vec<String>,
    /// What prevents the import.
    errors: Vec<String>,
}

fn examine<'a>(all: &[Container], name: &'a str) -> Candidate<'a> {
    let own = || all.iter().filter(|it| it.project() == name);
    let kind = if own().any(|it| it.label("project").is_some()) { "project" } else { "container" };
    let (containers, running) = (own().count(), own().filter(|it| it.is_running()).count());
    let mut found = Candidate { name, kind, containers, running, ..Candidate::default() };
    let read = Source::among(all.to_vec(), name, None).and_then(|source| {
        let paths = source.containers.iter().flat_map(Container::data_paths);
        let data = Data::measure(paths.map(|it| (it.display().to_string(), it.to_owned())));
        found.size = data.ok().map(|it| it.size());
        source.read()
    });
    match read {
        _ if own().all(journal::is_handed_over) => found.stopped_by_import = true,
        Ok((project, _)) => {
            found.notices = project.notices.into_iter().map(|it| it.message).collect();
            found.errors = project.missing.iter().map(ToString::to_string).collect();
        }
        Err(CommandFailure::Manifests { faults }) => {
            found.errors.extend(faults.into_iter().map(|it| it.1.detail))
        }
        Err(failure) => found.errors.push(failure.to_string()),
    }
    found
}

pub(super) fn list(ctx: &Ctx) -> Result<()> {
    let containers = docker::containers()?;
    let names: BTreeSet<&str> = containers.iter().map(Container::project).collect();
    let all: Vec<_> = names.into_iter().map(|name| examine(&containers, name)).collect();
    let row = |it: &Candidate<'_>| {
        let verdict = match it.errors.len() {
            _ if it.stopped_by_import => "stopped by an import".to_owned(),
            0 => format!("possible, with {}", count(it.notices.len(), "difference")),
            errors => format!("needs {}", count(errors, "change")),
        };
        let (running, size) =
            (format!("{}/{}", it.running, it.containers), it.size.map(short_size));
        [it.name, it.kind, &running, &size.unwrap_or_default(), &verdict].map(Cell::new).to_vec()
    };
    let grid = |_| Grid::new(COLUMNS, all.iter().map(row).collect());
    show::list(ctx, &all, grid, &ListArgs::default(), "Docker has no containers")?;
    // Many differences apply to all projects.
    let mut remarks: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for it in all.iter().filter(|_| ctx.is_for_people()) {
        let errors = it.errors.iter().map(|text| ("needs a change", text));
        for remark in errors.chain(it.notices.iter().map(|text| ("note", text))) {
            remarks.entry(remark).or_default().push(it.name);
        }
    }
    let lines = remarks
        .into_iter()
        .map(|((word, text), names)| format!("{word}: {}: {text}", names.join(", ")));
    lines.collect::<BTreeSet<_>>().iter().for_each(|line| ctx.print.note(&clean(line)));
    ctx.print.note("hint: `scrapctl import NAME --dry-run` shows the details, and `scrapctl import NAME` moves it");
    Ok(())
}
