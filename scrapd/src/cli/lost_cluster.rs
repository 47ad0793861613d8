//! Runs `scrapd recover --from` and `--from-pools`. The daemon of this node does the work. This command sends the
//! request, and waits until the grains run.

use std::io::IsTerminal as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use scrap_host::os::clock;
use scrap_host::os::sys::advice::START_COMMAND;
use scrap_schema::api::{
    OperationView, RecoverBody, RecoverPoolsBody, RecoveredGrain, RecoveryView,
};
use scrap_schema::manifest::{self, Manifest, ManifestKind};
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Problem;
use scrap_schema::spec::{ResticTarget, TargetSpec};
use scrap_schema::time::Timestamp;
use serde::de::DeserializeOwned;

use super::args::Recover;
use super::setup::refusal;
use super::stdout::print_line;
use crate::config::Config;
use crate::startup::identity::NodeIdentity;

/// Interval in which the command prints what it is waiting for.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Runs the command.
pub(super) async fn recover(args: Recover) -> anyhow::Result<()> {
    let began = clock::wall();
    let no_node = || {
        let hint = format!(
            "create a new cluster first: run `scrapd init` here, add the other machines, and start each node with {START_COMMAND}"
        );
        refusal("this machine is not a running node", hint)
    };
    if !args.config.config.exists() {
        return Err(no_node());
    }
    let config = Config::load(&args.config.config)?;
    let cluster = NodeIdentity::find(&config.data_dir)?.ok_or_else(no_node)?.cluster;
    let http = scrap_wire::plain_client().unix_socket(config.socket_path()).build()?;
    http.get("http://localhost/livez").send().await.map_err(|_| no_node())?;
    if let Some(other) = args.confirm.as_ref().filter(|name| **name != cluster) {
        return Err(refusal(
            format!("this cluster is not called `{other}`"),
            format!("use `--confirm {cluster}`"),
        ));
    }
    let dry_run = args.dry_run || args.from_pools && args.confirm.is_none();
    let request = match &args.from {
        Some(from) => {
            let body = RecoverBody {
                target: target(from)?,
                key: key(args.key_file.as_deref())?,
                at: args.at,
                dry_run,
                rehearse: args.rehearse,
                cluster: args.cluster,
            };
            print_line("reading the target");
            http.post("http://localhost/v1/recover/target").json(&body)
        }
        None => http.post("http://localhost/v1/recover/pools").json(&RecoverPoolsBody { dry_run }),
    };
    let work = match args.from.is_some() && !dry_run {
        true => "still restoring the configuration and the templates",
        false => "still reading",
    };
    let view: RecoveryView = tokio::select! {
        view = send(request) => view?,
        never = print_regularly(work, began) => never,
    };
    print_view(&view, dry_run);
    if dry_run {
        let next = if args.from_pools {
            format!("add `--confirm {cluster}`")
        } else {
            "leave out `--dry-run`".to_owned()
        };
        print_line(format!("nothing was changed; to recover, {next}"));
        return Ok(());
    }
    let waits = view.grains.iter().map(|grain| wait_for_grain(&http, grain, began));
    let failed =
        futures_util::future::try_join_all(waits).await?.into_iter().filter(|runs| !runs).count();
    match failed {
        0 => Ok(()),
        _ => Err(refusal(
            format!("{failed} of {} grains are not ready", view.grains.len()),
            "the cluster continues to try; `scrapctl status` shows what they need",
        )),
    }
}

async fn print_regularly<T>(work: &str, began: Timestamp) -> T {
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        print_line(format!("after {}: {work}", clock::wall().since(began).rounded()));
    }
}

/// Reads the manifest in a file, or takes the text as the location of a repository.
fn target(from: &str) -> anyhow::Result<TargetSpec> {
    if !Path::new(from).is_file() {
        let directory = std::fs::canonicalize(from).ok().map(|path| path.display().to_string());
        let restic = ResticTarget {
            repository: directory.unwrap_or_else(|| from.to_owned()),
            ..ResticTarget::default()
        };
        return Ok(TargetSpec { restic: Some(restic), ..TargetSpec::default() });
    }
    let text = std::fs::read_to_string(from).with_context(|| format!("cannot read `{from}`"))?;
    let spec = |manifest: Manifest| {
        let ManifestKind::Target(spec) = manifest.kind else { return None };
        Some(spec)
    };
    let targets: Vec<TargetSpec> =
        manifest::parse(from, &text)?.into_iter().filter_map(spec).collect();
    let [only] = <[TargetSpec; 1]>::try_from(targets).map_err(|all| {
        refusal(
            format!("`{from}` contains {} targets", all.len()),
            "use a file with one `kind: BackupTarget`",
        )
    })?;
    Ok(only)
}

fn key(file: Option<&Path>) -> anyhow::Result<String> {
    let text = match file {
        Some(file) => std::fs::read_to_string(file)
            .with_context(|| format!("cannot read `{}`", file.display()))?,
        None if std::io::stdin().is_terminal() => {
            print_line("type the recovery key of the lost cluster:");
            std::io::stdin()
                .lines()
                .next()
                .transpose()
                .context("cannot read the key")?
                .unwrap_or_default()
        }
        None => std::io::read_to_string(std::io::stdin()).context("cannot read the key")?,
    };
    // People also save the whole output of `scrapd init`.
    let line = text.lines().find_map(|line| line.split_once("recovery key:"));
    Ok(line.map_or(text.as_str(), |(_, key)| key).to_owned())
}

async fn send<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> anyhow::Result<T> {
    let lost = "the connection to the daemon of this node was lost";
    let response = request.send().await.context(lost)?;
    if response.status().is_success() {
        return response.json().await.context(lost);
    }
    let Problem { detail, hint, errors, .. } = response.json().await.context(lost)?;
    let (detail, hint) =
        errors.into_iter().next().map_or((detail, hint), |first| (first.detail, first.hint));
    Err(refusal(
        detail,
        hint.unwrap_or_else(|| "`scrapctl status` shows the state of the cluster".to_owned()),
    ))
}

fn print_view(view: &RecoveryView, dry_run: bool) {
    print_line(format!("source: {}", view.source));
    let verb = if dry_run { "would create" } else { "created" };
    if !view.objects.is_empty() {
        print_line(format!("{verb} {}", view.objects.join(", ")));
    }
    for RecoveredGrain { name, data, .. } in &view.grains {
        print_line(format!("{verb} grain {name} from {data}"));
    }
    if view.grains.is_empty() {
        print_line(format!("{verb} no grains"));
    }
    for missing in &view.missing {
        print_line(format!("missing: {missing}"));
    }
    for warning in &view.warnings {
        print_line(format!("warning: {warning}"));
    }
}

/// Prints the result for a grain as soon as it is known, and returns whether it is ready.
async fn wait_for_grain(
    http: &reqwest::Client,
    grain: &RecoveredGrain,
    began: Timestamp,
) -> anyhow::Result<bool> {
    let (name, Some(id)) = (&grain.name, grain.operation) else { return Ok(false) };
    let url = format!("http://localhost/v1/operations/{id}?wait={}s", PROGRESS_EVERY.as_secs());
    loop {
        let operation: OperationView = send(http.get(&url)).await?;
        let (after, message) = (clock::wall().since(began).rounded(), &operation.summary.message);
        match operation.state {
            OperationState::Succeeded => {
                print_line(format!("after {after}: {message}"));
                return Ok(true);
            }
            OperationState::Failed | OperationState::Cancelled => {
                print_line(format!("after {after}: grain {name} is not ready: {message}"));
                return Ok(false);
            }
            OperationState::Running => {
                let waits = operation.waiting.as_ref().map_or("in progress", |it| &it.reason);
                print_line(format!("after {after}: grain {name}: {waits}"));
            }
        }
    }
}
