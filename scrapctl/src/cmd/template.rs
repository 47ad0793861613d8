//! Implements the `template` commands.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use scrap_schema::api::TemplateView;
use scrap_schema::unit::Bytes;

use super::names::TEMPLATE;
use super::{Ctx, kinds, show};
use crate::cli::{ListArgs, TemplateCommand, TemplateImportArgs};
use crate::client::call::ApiCall;
use crate::client::upload;
use crate::failure::{CommandFailure, Result};
use crate::render::templates;
use crate::settings::ProgressDisplay;

/// Interval between progress messages if there is no live progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs a `template` command.
pub(crate) async fn run(ctx: &Ctx, command: TemplateCommand) -> Result<()> {
    match command {
        TemplateCommand::Import(args) => import(ctx, args).await,
        TemplateCommand::Ls(list) => ls(ctx, &list).await,
        TemplateCommand::Info(args) => {
            show_one(ctx, &ctx.read_object(TEMPLATE, &args.template, &[]).await?)
        }
        TemplateCommand::Rm(args) => kinds::rm(ctx, TEMPLATE, &args.template, "").await,
    }
}

async fn ls(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let nothing =
        "there are no templates yet; make one with `scrapctl template import NAME FILE.tar`";
    show::read_list(ctx, ApiCall::get(&["templates"]), templates::grid, list, nothing).await
}

fn show_one(ctx: &Ctx, view: &TemplateView) -> Result<()> {
    let grid = |theme| templates::grid(std::slice::from_ref(view), &ctx.clock(), theme);
    show::one(ctx, view, |theme| templates::info(view, &ctx.clock(), theme), grid)
}

async fn import(ctx: &Ctx, args: TemplateImportArgs) -> Result<()> {
    let view = upload(ctx, args).await?;
    if ctx.is_for_people() { Ok(()) } else { show_one(ctx, &view) }
}

/// Sends a file, a folder or stdin as a new template.
pub(super) async fn upload(ctx: &Ctx, args: TemplateImportArgs) -> Result<TemplateView> {
    let from = if args.from.as_os_str() == "-" { Path::new("/dev/stdin") } else { &args.from };
    let unreadable = |source| CommandFailure::unreadable(from, source);
    let about = std::fs::metadata(from).map_err(unreadable)?;
    let sent = Arc::new(AtomicU64::new(0));
    let call = ApiCall::post(&["templates"])
        .query("name", &args.name)
        .query_if("description", args.description.as_ref())
        .query_if("arch", args.arch.as_ref())
        .long_copy();
    let source = match about.is_dir() {
        true => upload::folder(from.to_owned(), upload::Packed::System, sent.clone()),
        false => {
            // Check that the file can be read before any request is sent.
            drop(std::fs::File::open(from).map_err(unreadable)?);
            upload::file(from.to_owned(), sent.clone())
        }
    };
    let (call, total) = (call.streamed(source), about.is_file().then_some(about.len()));
    let reported = tokio::select! {
        reply = ctx.client.send(&call) => reply,
        () = show_progress(ctx, from, &sent, total) => return Err(CommandFailure::local("the import was cancelled")),
    };
    let view: TemplateView = reported?.json()?;
    ctx.print.note(&format!("template {} is imported", view.metadata.name));
    Ok(view)
}

/// Shows the progress of the upload. Never returns.
async fn show_progress(ctx: &Ctx, from: &Path, sent: &AtomicU64, total: Option<u64>) {
    let from = crate::render::text::clean(&from.display().to_string());
    let so_far = || Bytes(sent.load(Ordering::Relaxed));
    match ctx.settings.progress {
        ProgressDisplay::Live => {
            let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
            let style = "  {msg}: {bytes} of {total_bytes}, {bytes_per_sec}";
            let style = if total.is_some() { style } else { "  {msg}: {bytes}, {bytes_per_sec}" };
            bar.set_style(
                ProgressStyle::with_template(style)
                    .unwrap_or_else(|_| ProgressStyle::default_spinner()),
            );
            bar.set_message(from);
            loop {
                tokio::time::sleep(Duration::from_millis(200)).await;
                bar.set_position(so_far().0);
            }
        }
        ProgressDisplay::Plain => loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let of = total.map_or(String::new(), |it| format!(" of {}", Bytes(it).rounded()));
            ctx.print.note(&format!("{from}: {}{of} sent", so_far().rounded()));
        },
        ProgressDisplay::Json | ProgressDisplay::None => std::future::pending().await,
    }
}
