//! Copies files and directories of this machine into the volumes of an application, for `apply` and `import`
//! (`docs/decisions/0057-data-arrive-before-the-first-start.md`).
//!
//! **Invariant:** a copy and the start of the services fail if the grain has changed since the copy began. So no
//! service starts with a part of its data, and no copy replaces what a service has written.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use scrap_archive::mirror::{Extent, Original};
use scrap_schema::api::{GrainView, MissingFiles};
use scrap_schema::id::Name;
use scrap_schema::spec::GrainSpec;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::{Ctx, operation};
use crate::client::call::ApiCall;
use crate::client::{retry, upload};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;
use crate::settings::ProgressDisplay;

pub(super) mod bound;
pub(super) mod edited;
pub(super) mod waiting;

/// From this size, a directory is probably a library.
const LIBRARY: u64 = 10 << 30;
/// Time limit for one directory, unless `--timeout` is shorter.
const LIMIT: Duration = Duration::from_secs(30 * 86_400);
/// Some file systems round the times of files by this many seconds.
const CLOCK_STEP: i64 = 1;
const TICK: Duration = Duration::from_millis(250);
const TICKS_PER_REPORT: u64 = 40;

/// A file or directory to copy.
pub(super) struct Tree {
    original: Original,
    pub(super) extent: Extent,
    /// Its file system. If that is unmounted, the empty directory that remains must not replace the copy.
    device: u64,
}

/// The trees for one grain, outer ones first.
#[derive(Default)]
pub(super) struct Data(pub(super) Vec<Tree>);

fn unreadable(path: &Path, error: &io::Error) -> CommandFailure {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied if error.raw_os_error().is_some() || path.is_absolute() => {
            "run the command as root"
        }
        io::ErrorKind::PermissionDenied => "move it into the repository, or use a named volume",
        _ => "check the path and its disk, and repeat the command",
    };
    CommandFailure::local_with_hint(format!("cannot read `{}`: {error}", path.display()), hint)
}

impl Tree {
    /// Returns its place below `/volumes`.
    pub(super) fn place(&self) -> String {
        self.original.name.display().to_string()
    }

    async fn send(
        &self,
        ctx: &Ctx,
        grain: &GrainView,
        (index, since): (File, i64),
        sent: Arc<AtomicU64>,
    ) -> Result<u64> {
        let (original, path) = (self.original.clone(), &self.original.path);
        if path.metadata().map_err(|it| unreadable(path, &it))?.dev() != self.device {
            return Err(unreadable(path, &io::Error::other("its file system was unmounted")));
        }
        let (results, result) = mpsc::channel();
        let index = std::sync::Mutex::new(index);
        let body = upload::written(sent, move |out| {
            let mut index = index.lock().map_err(|_| io::ErrorKind::Other)?;
            index.rewind()?;
            let packed = original.pack(BufReader::new(&*index), since, out);
            let kind = packed.as_ref().map(drop).map_err(|it| it.kind().into());
            drop(results.send(packed));
            kind
        });
        let call = tree_call(reqwest::Method::POST, &grain.metadata.name, "/volumes");
        let call = call.query("checkIndex", grain.metadata.modify_index).streamed(body);
        let response = ctx.client.send_for_json::<MissingFiles>(&call.send_at_most_once()).await;
        let packed = if response.is_ok() {
            result.iter().find(Result::is_ok)
        } else {
            result.try_iter().last()
        };
        if let Some(Err(error)) = &packed
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            return Err(unreadable(path, error));
        }
        response?.warning.iter().for_each(|it| ctx.print.err(&format!("warning: {}", clean(it))));
        Ok(packed.and_then(Result::ok).unwrap_or_default())
    }
}

/// Removes a path of a grain with all below it.
pub(super) async fn remove(ctx: &Ctx, grain: &Name, path: &str) -> Result<()> {
    let call = tree_call(reqwest::Method::DELETE, grain, path).send_at_most_once();
    ctx.client.send(&call).await.map(drop)
}

fn tree_call(method: reqwest::Method, grain: &Name, path: &str) -> ApiCall {
    let call = ApiCall::new(method, &["grains", grain.as_str(), "tree"]).query("path", path);
    call.with_limit(LIMIT)
}

/// Writes the index of a path in a grain to a temporary file. It is empty if the path does not exist.
async fn index(ctx: &Ctx, grain: &Name, path: &str) -> Result<File> {
    let unwritable = |error| CommandFailure::unwritable(std::env::temp_dir(), error);
    let cut = |error| {
        CommandFailure::local(format!("cannot list {grain}:{path}: {}", retry::describe(&error)))
    };
    let call = ApiCall::get(&["grains", grain.as_str(), "tree"]).query("path", path);
    let call =
        call.header("accept", "application/octet-stream").with_node_limit(super::snapshots::SLOW);
    let (mut response, mut file) =
        (ctx.client.open(&call).await?, tempfile::tempfile().map_err(unwritable)?);
    while let Some(piece) = response.chunk().await.map_err(cut)? {
        file.write_all(&piece).map_err(unwritable)?;
    }
    file.rewind().map_err(unwritable).map(|()| file)
}

impl Data {
    /// Measures the paths of this machine, which are given by their places below `/volumes`.
    pub(super) fn measure(paths: impl IntoIterator<Item = (String, PathBuf)>) -> Result<Self> {
        let mut originals: Vec<Original> = Vec::new();
        let paths = paths.into_iter().map(|(name, path)| (PathBuf::from(name), path));
        for (name, path) in paths.collect::<BTreeMap<_, _>>() {
            let path = path.canonicalize().map_err(|error| unreadable(&path, &error))?;
            match originals.iter_mut().rfind(|it| name.starts_with(&it.name)) {
                Some(outer) if path.strip_prefix(&outer.path) == name.strip_prefix(&outer.name) => {
                    continue;
                }
                Some(outer) => outer.except.push(name.clone()),
                None => (),
            }
            originals.push(Original { path, name, except: Vec::new() });
        }
        let tree = |original: Original| {
            let failed = |error| unreadable(&original.path, &error);
            let (extent, about) =
                (original.measure().map_err(failed)?, original.path.metadata().map_err(failed)?);
            Ok(Tree { original, extent, device: about.dev() })
        };
        originals.into_iter().map(tree).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn size(&self) -> Bytes {
        Bytes(self.0.iter().map(|it| it.extent.bytes).sum())
    }

    pub(super) fn has_library(&self) -> bool {
        self.0.iter().any(|it| it.extent.bytes >= LIBRARY)
    }

    /// Prints what will be copied. Fails if the grain cannot store it.
    pub(super) fn announce(&self, ctx: &Ctx, grain: &Name, spec: &GrainSpec) -> Result<()> {
        ctx.print.note(&format!("{} to copy into grain {grain}", self.size().rounded()));
        for Tree { original, extent, .. } in &self.0 {
            let (path, id) = (clean(&original.path.display().to_string()), extent.highest_id);
            let (size, place) = (Bytes(extent.bytes).rounded(), original.name.display());
            ctx.print.note(&format!("  {path}: {size} to /volumes/{place}"));
            if extent.bytes >= LIBRARY {
                ctx.print.note("  hint: a library can be a shared volume, or stay where it is: docs/volumes.md#compose-files");
            }
            if id >= spec.ids() {
                let ids = (u64::from(id) + 1).next_multiple_of(1 << 16);
                return Err(CommandFailure::local_with_hint(
                    format!(
                        "a file in `{path}` has the user or group {id}, which grain {grain} lacks"
                    ),
                    format!(
                        "change its owner, or create the grain with `x-scrap: {{resources: {{ids: {ids}}}}}`"
                    ),
                ));
            }
        }
        if !spec.has_auto_disk() && self.size() > spec.resources.disk {
            let message = format!("the data exceed the {} of grain {grain}", spec.resources.disk);
            return Err(CommandFailure::local_with_hint(
                message,
                "write `x-scrap: {resources: {disk: auto}}`",
            ));
        }
        Ok(())
    }

    /// Returns a time from which all further changes show in the change times of files.
    pub(super) fn checkpoint(&self, ctx: &Ctx) -> Timestamp {
        let now = ctx.clock().now;
        // A write to a memory-mapped page changes the time of its file only if the page was clean.
        #[cfg(target_os = "linux")]
        for tree in &self.0 {
            let _is_read_only = File::open(&tree.original.path).map(rustix::fs::syncfs);
        }
        now
    }

    /// Returns the index of each copy.
    pub(super) async fn indexes(&self, ctx: &Ctx, grain: &GrainView) -> Result<Vec<File>> {
        let mut all = Vec::new();
        for tree in &self.0 {
            all.push(
                index(ctx, &grain.metadata.name, &format!("/volumes/{}", tree.place())).await?,
            );
        }
        Ok(all)
    }

    /// Sends what differs from the indexes, or has changed since a time. Returns a path with differences, if any.
    pub(super) async fn send(
        &self,
        ctx: &Ctx,
        grain: &GrainView,
        indexes: Vec<File>,
        since: Timestamp,
    ) -> Result<Option<&Path>> {
        let sent: Vec<Arc<AtomicU64>> = self.0.iter().map(|_| Arc::default()).collect();
        let work = async {
            let (since, mut changed) = (since.0 / 1000 - CLOCK_STEP, None);
            for ((tree, index), sent) in self.0.iter().zip(indexes).zip(&sent) {
                if tree.send(ctx, grain, (index, since), sent.clone()).await? > 0 {
                    changed = Some(tree.original.path.as_path());
                }
            }
            Ok(changed)
        };
        tokio::select! {
            result = work => result,
            Err(lost) = self.watch(ctx, grain, &sent) => Err(lost),
            () = operation::wait_for_interrupt() => Err(CommandFailure::Interrupted { operations: Vec::new() }),
        }
    }

    /// Copies the present state, and moves `since` to its beginning.
    pub(super) async fn pass(
        &self,
        ctx: &Ctx,
        grain: &GrainView,
        since: &mut Timestamp,
    ) -> Result<Option<&Path>> {
        let previous = std::mem::replace(since, self.checkpoint(ctx));
        self.send(ctx, grain, self.indexes(ctx, grain).await?, previous).await
    }

    /// Shows the progress. Ends with an error when the grain is lost, which a silent connection does not reveal.
    async fn watch(&self, ctx: &Ctx, grain: &GrainView, sent: &[Arc<AtomicU64>]) -> Result<()> {
        let (size, progress) = (self.size(), ctx.settings.progress);
        let style =
            ProgressStyle::with_template("  {bytes} of at most {total_bytes}, {bytes_per_sec}");
        let style = style.ok().filter(|_| progress == ProgressDisplay::Live);
        let bar = style.map(|it| ProgressBar::new(size.0).with_style(it));
        for tick in 1_u64.. {
            tokio::time::sleep(TICK).await;
            let sent = Bytes(sent.iter().map(|it| it.load(Ordering::Relaxed)).sum()).min(size);
            bar.iter().for_each(|it| it.set_position(sent.0));
            if tick.is_multiple_of(TICKS_PER_REPORT) {
                if progress == ProgressDisplay::Plain {
                    ctx.print.note(&format!("  {} of at most {}", sent.rounded(), size.rounded()));
                }
                waiting::require_same_owner(ctx, grain).await?;
            }
        }
        Ok(())
    }
}
