//! Stores the files of a compose project in the cluster, where the dashboard edits them, and implements `compose show`.

use scrap_compose::Project;
use scrap_schema::api::SourceView;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;

use crate::client::call::ApiCall;
use crate::cmd::{Ctx, show};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

/// Stores the files of a project that was applied. The application runs without them, so a failure is only a note.
pub(crate) async fn store(ctx: &Ctx, project: &Project) {
    let call = ApiCall::put(&["grains", project.name.as_str(), "source"]).json(&project.source);
    // A token for single grains may not use this route.
    if let Err(failure) = ctx.client.send(&call).await
        && !failure.has_code(Code::Forbidden)
    {
        // After a timeout, the cluster may have stored them.
        let (name, why) = (&project.name, clean(&failure.to_string()));
        ctx.print.note(&format!("note: the dashboard may lack the new files of {name}: {why}"));
    }
}

/// Runs `compose show`.
pub(super) async fn show(ctx: &Ctx, grain: &Name, path: Option<&str>) -> Result<()> {
    let mut view: SourceView = ctx.client.get(&["grains", grain.as_str(), "source"]).await?;
    if !view.current {
        ctx.print.note(&format!("note: {grain} was also changed without these files"));
    }
    for (service, image) in &view.images {
        ctx.print.note(&clean(&format!("note: service {service} was updated to {image}")));
    }
    if let Some(path) = path {
        view.files.retain(|it| it.path == path);
        view.variables.retain(|it| it.file == path);
        if view.files.is_empty() {
            let message = format!("the project of {grain} has no file `{}`", clean(path));
            let hint = format!("`scrapctl compose show {grain}` prints all files");
            return Err(CommandFailure::usage_with_hint(message, hint));
        }
    }
    show::text(ctx, &view, |_| text(&view, path.is_none()))
}

/// Returns the files. A hidden variable is a comment, so that the text cannot empty a password.
fn text(view: &SourceView, has_titles: bool) -> String {
    let variables = |path: &str| -> String {
        let in_file = view.variables.iter().filter(|it| it.file == path);
        in_file
            .map(|it| match &it.value {
                Some(value) => format!("{}={value}\n", it.name),
                None => format!("# {} is hidden\n", it.name),
            })
            .collect()
    };
    let files =
        view.files.iter().map(|it| (&*it.path, it.text.clone().unwrap_or(variables(&it.path))));
    let environment = Some(("environment", variables(""))).filter(|it| !it.1.is_empty());
    let part = |(path, text): (&str, String)| {
        let title = has_titles.then(|| format!("# --- {}\n", clean(path)));
        let text = if text.is_empty() { "# empty or hidden" } else { &text };
        let lines = text
            .lines()
            .map(|line| line.split('\t').map(clean).collect::<Vec<_>>().join("\t") + "\n");
        title.into_iter().chain(lines).collect::<String>()
    };
    files.chain(environment).map(part).collect()
}
