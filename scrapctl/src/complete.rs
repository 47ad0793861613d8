//! Provides names for shell completion. Requests them from any node, which answers from its own state, with a short
//! time limit. Never fails: without a response there are no candidates.

use std::time::Duration;

use clap_complete::{ArgValueCandidates, CompletionCandidate};
use scrap_schema::api::{GrainView, NodeView, OperationView, SnapshotView, SnapshotsView};
use scrap_schema::kind::{KINDS, Noun};
use scrap_schema::time::Timestamp;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::cli::GlobalArgs;
use crate::client::ApiClient;
use crate::client::call::ApiCall;
use crate::cmd::names::{self, Named};
use crate::cmd::wait::condition_names;
use crate::render::text::LocalClock;
use crate::settings::{ProcessEnvironment, config, resolve, server_cache};

/// Time limit for a completion. The user is waiting at the prompt.
const WITHIN: Duration = Duration::from_millis(700);

/// Returns the names of all objects of a collection.
fn names_of(noun: Noun) -> Vec<CompletionCandidate> {
    candidates(list::<Named>(noun.plural).into_iter().map(String::from))
}

/// Returns the completion of an argument with these names.
pub(crate) fn name(noun: Noun) -> ArgValueCandidates {
    ArgValueCandidates::new(move || names_of(noun))
}

/// Returns what a grain can be created from: `process` and the templates.
pub(crate) fn kinds() -> Vec<CompletionCandidate> {
    let process = candidates(["process".to_owned()].into_iter());
    [process, names_of(names::TEMPLATE)].into_iter().flatten().collect()
}

/// Returns the ids of operations, each with its kind, target and state as help.
pub(crate) fn operations() -> Vec<CompletionCandidate> {
    let candidate = |operation: OperationView| {
        let help = format!("{} {} {}", operation.kind, operation.target, operation.state);
        CompletionCandidate::new(operation.id.to_string()).help(Some(help.into()))
    };
    list::<OperationView>("operations").into_iter().map(candidate).collect()
}

/// Returns the names of all objects that have a manifest.
pub(crate) fn objects() -> Vec<CompletionCandidate> {
    KINDS.iter().flat_map(|kind| names_of(kind.noun)).collect()
}

/// Returns the targets of `wait`.
pub(crate) fn targets() -> Vec<CompletionCandidate> {
    let grains = list::<GrainView>("grains").into_iter();
    let grains = grains.map(|grain| format!("grain/{}", grain.metadata.name));
    let nodes = list::<NodeView>("nodes").into_iter();
    let nodes = nodes.map(|node| format!("node/{}", node.metadata.name));
    candidates(grains.chain(nodes).chain(["cluster".to_owned()]))
}

/// Returns the conditions of `wait` for the target that is typed already.
pub(crate) fn conditions() -> Vec<CompletionCandidate> {
    let words = typed_words();
    let Some(target) = first_argument(&words, &["wait"]) else { return Vec::new() };
    let conditions = condition_names(target).into_iter().map(str::to_owned);
    let is_grain = target.starts_with("grain/");
    let nodes = if is_grain { list::<NodeView>("nodes") } else { Vec::new() };
    let nodes = nodes.into_iter().map(|node| format!("moved-to={}", node.metadata.name));
    candidates(conditions.chain(nodes))
}

/// Returns the snapshots of the grain that is typed already, newest first: by name, or by id. Their times are the help.
pub(crate) fn snapshots() -> Vec<CompletionCandidate> {
    let words = typed_words();
    let grain = first_argument(&words, &["restore", "clone"]);
    grain.map_or_else(Vec::new, |grain| snapshots_of(grain, ""))
}

/// Returns the grains, or after `GRAIN@` the snapshots of this grain.
pub(crate) fn grains_or_snapshots() -> Vec<CompletionCandidate> {
    let words = typed_words();
    // Some shells also pass the words after the cursor.
    let cursor = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|index| index.parse().ok());
    let word = cursor.map_or(words.last(), |index: usize| words.get(index));
    match word.and_then(|word| word.split_once('@')) {
        Some((grain, _)) => snapshots_of(grain, &format!("{grain}@")),
        None => names_of(names::GRAIN),
    }
}

/// Returns the candidates of [`grains_or_snapshots`], each followed by `:/`.
pub(crate) fn paths() -> Vec<CompletionCandidate> {
    let with_root = |candidate: CompletionCandidate| {
        let text = format!("{}:/", candidate.get_value().to_string_lossy());
        CompletionCandidate::new(text).help(candidate.get_help().cloned())
    };
    grains_or_snapshots().into_iter().map(with_root).collect()
}

fn snapshots_of(grain: &str, prefix: &str) -> Vec<CompletionCandidate> {
    let Some(view) = request::<SnapshotsView>(&["grains", grain, "snapshots"]) else {
        return Vec::new();
    };
    let (now, zone) = (Timestamp(0), jiff::tz::TimeZone::system());
    let clock = LocalClock { now, zone };
    let candidate = |snapshot: SnapshotView| {
        let name = snapshot.name.map(|name| name.to_string());
        let text = name.unwrap_or_else(|| snapshot.guid.to_string());
        CompletionCandidate::new(format!("{prefix}{text}"))
            .help(Some(clock.format_time(snapshot.created).into()))
    };
    view.snapshots.into_iter().rev().map(candidate).collect()
}

/// Returns the words of the command line that is being completed. The shell passes them after `--`.
fn typed_words() -> Vec<String> {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    words.skip_while(|word| word != "--").skip(1).collect()
}

/// Returns the first argument of one of these commands that is not an option.
fn first_argument<'a>(words: &'a [String], commands: &[&str]) -> Option<&'a str> {
    let words = words.iter().map(String::as_str);
    let mut arguments = words.skip_while(|word| !commands.contains(word)).skip(1);
    arguments.find(|word| !word.is_empty() && !word.starts_with('-'))
}

fn candidates(names: impl Iterator<Item = String>) -> Vec<CompletionCandidate> {
    names.map(CompletionCandidate::new).collect()
}

fn list<T: DeserializeOwned>(collection: &str) -> Vec<T> {
    request(&[collection]).unwrap_or_default()
}

fn request<T: DeserializeOwned>(path: &[&str]) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(WITHIN, fetch(path)).await.ok().flatten() })
}

async fn fetch<T: DeserializeOwned>(path: &[&str]) -> Option<T> {
    let environment = ProcessEnvironment::read();
    let config = config::load(environment.config.as_deref()).ok()?;
    let settings = resolve(&GlobalArgs::default(), environment, &config).ok()?;
    let remembered = server_cache::load(
        settings.environment.servers_file.as_deref(),
        &server_cache::key(&settings),
    );
    let servers = server_cache::server_order(&settings.origin, &settings.servers, &remembered);
    let end = Some(Instant::now() + WITHIN);
    let client = ApiClient::new(servers, settings.pass, end, Box::new(|_| ()));
    client.send_for_json(&ApiCall::get(path).query("stale", true)).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_argument_ignores_options() {
        let first = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            first_argument(&words, &["restore", "clone"]).map(str::to_owned)
        };
        assert_eq!(first("scrapctl -q restore --yes web "), Some("web".to_owned()));
        assert_eq!(first("scrapctl clone web copy --snapshot "), Some("web".to_owned()));
        assert_eq!(first("scrapctl restore "), None);
        assert_eq!(first("scrapctl info web"), None);
    }
}
