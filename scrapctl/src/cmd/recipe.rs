//! Offers to build a missing template with one of the recipes that are installed beside `scrapctl`.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use scrap_schema::api::TemplateView;
use scrap_schema::id::Name;
use scrap_schema::text::shell_word;

use super::{Ctx, template};
use crate::cli::TemplateImportArgs;
use crate::failure::{CommandFailure, Result};

/// Names of templates, with the recipe and its arguments.
const RECIPES: [(&str, &str, &[&str]); 4] = [
    ("debian", "debian", &["--suite", "trixie"]),
    ("debian-13", "debian", &["--suite", "trixie"]),
    ("debian-12", "debian", &["--suite", "bookworm"]),
    ("busybox", "busybox", &[]),
];

/// Builds and imports a template that is missing and has a recipe, if the user agrees. Without a terminal, only prints
/// the command for this.
pub(super) async fn offer(ctx: &Ctx, name: &Name) -> Result<()> {
    let Some((_, recipe, arguments)) = RECIPES.iter().find(|it| it.0 == name.as_str()) else {
        return Ok(());
    };
    let prefix =
        std::env::current_exe().ok().and_then(|it| Some(it.parent()?.parent()?.to_owned()));
    let program = prefix.unwrap_or_default().join("share/scrap/recipes").join(recipe);
    if !program.is_file() {
        return Ok(());
    }
    // A user who may not list templates can still launch one.
    let all = ctx.client.get::<Vec<TemplateView>>(&["templates"]).await;
    if !all.is_ok_and(|all| all.iter().all(|it| it.metadata.name != *name)) {
        return Ok(());
    }
    let line = format!("{} {}", shell_word(program.display()), arguments.join(" "));
    let line = line.trim_end();
    if !agrees(ctx, &format!("There is no template {name}. Build it now with `{line}`? [y/N] ")) {
        ctx.print.note(&format!(
            "note: to build it, run as root: scrapctl template import {name} \"$({line})\""
        ));
        return Ok(());
    }
    let built = Command::new(&program).args(*arguments).stderr(Stdio::inherit()).output();
    let built = built.map_err(|error| CommandFailure::unreadable(&program, error))?;
    if !built.status.success() {
        let message = format!("the recipe for template {name} has failed");
        return Err(CommandFailure::local_with_hint(
            message,
            "correct what it has printed, and repeat the command as root",
        ));
    }
    let from = PathBuf::from(String::from_utf8_lossy(&built.stdout).trim_end());
    let args = TemplateImportArgs { name: name.clone(), from, description: None, arch: None };
    template::upload(ctx, args).await.map(drop)
}

fn agrees(ctx: &Ctx, question: &str) -> bool {
    let environment = &ctx.settings.environment;
    if !(environment.stdin_tty && environment.stdout_tty && ctx.is_for_people()) {
        return false;
    }
    ctx.print.prompt(question);
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok()
        && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
