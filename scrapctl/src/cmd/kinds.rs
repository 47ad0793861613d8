//! `ls`, `info` and `rm` for every kind whose objects consist of a name and a spec, and how each kind is shown.

use scrap_schema::api::{
    GrainView, MetadataView, NetworkView, NodeView, PolicyView, TargetView, VolumeView,
};
use scrap_schema::id::Name;
use scrap_schema::kind::{
    Grains, Kind, Networks, Nodes, NotifierView, Notifiers, Noun, Policies, Targets, Volumes,
};
use scrap_schema::manifest::{Manifest, ManifestForm, Metadata};

use super::{Ctx, grain, notify, show};
use crate::cli::{ListArgs, ObjectCommand, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::grid::Grid;
use crate::render::text::Theme;
use crate::render::{grains, networks, nodes, policies, targets, volumes};

/// A kind for `get` and `edit`.
pub(crate) trait Object: Kind {
    /// Returns the table of a list.
    fn grid(all: &[Self::View], theme: Theme) -> Grid;

    /// Returns the parts of a view that a manifest has.
    fn parts(view: &Self::View) -> (&MetadataView, Self::Spec);

    /// Returns the part of an object that a user can write.
    fn manifest(view: &Self::View) -> Manifest {
        let (MetadataView { name, labels, annotations, .. }, spec) = Self::parts(view);
        let (name, labels, annotations) = (name.clone(), labels.clone(), annotations.clone());
        Manifest {
            metadata: Metadata { name, labels, annotations },
            kind: Self::wrap(spec),
            line: 1,
        }
    }
}

/// A kind for `ls`, `info` and `rm`.
pub(crate) trait Managed: Object {
    /// The help of `info`.
    const INFO_HELP: &str;
    /// The help of `rm`.
    const RM_HELP: &str;
    /// The note for an empty list.
    const NOTHING: &str;

    /// Returns all details of an object.
    fn info(ctx: &Ctx, view: &Self::View, theme: Theme) -> String;
}

/// Runs a command for a kind.
pub(super) async fn run<K: Managed>(ctx: &Ctx, command: ObjectCommand<K>) -> Result<()> {
    match command {
        ObjectCommand::Ls(list) => ls::<K>(ctx, &list).await,
        ObjectCommand::Info(args) => info::<K>(ctx, &args.name).await,
        ObjectCommand::Rm(args) => rm(ctx, K::NOUN, &args.name, "").await,
    }
}

pub(super) async fn ls<K: Managed>(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let all: Vec<K::View> = ctx.read(ApiCall::get(&[K::NOUN.plural])).await?;
    show::list(ctx, &all, |theme| K::grid(&all, theme), list, K::NOTHING)
}

pub(super) async fn info<K: Managed>(ctx: &Ctx, name: &Name) -> Result<()> {
    let view: K::View = ctx.read_object(K::NOUN, name, &[]).await?;
    let grid = |theme| K::grid(std::slice::from_ref(&view), theme);
    show::one(ctx, &view, |theme| K::info(ctx, &view, theme), grid)
}

/// Creates an object that does not exist, in one change with other manifests.
pub(super) async fn create<K: Object>(
    ctx: &Ctx,
    name: &Name,
    spec: K::Spec,
    others: Vec<Manifest>,
) -> Result<()> {
    let all: Vec<K::View> = ctx.client.get(&[K::NOUN.plural]).await?;
    let present = all.iter().map(K::parts).find(|(metadata, _)| metadata.name == *name);
    let new = new_manifest::<K>(name, spec);
    // The same command can be repeated.
    if present.is_some_and(|(_, spec)| K::wrap(spec) != new.kind) {
        let noun = K::NOUN.word;
        let hint = format!("choose another name, or change it: scrapctl edit {noun} {name}");
        return Err(CommandFailure::usage_with_hint(format!("{noun} {name} exists already"), hint));
    }
    let new = super::app::parse_manifest("the options", &serde_json::json!(ManifestForm(&new)))?;
    let manifests: Vec<Manifest> = [new].into_iter().chain(others).collect();
    let applied = ctx.client.post(&["apply"], &manifests).await?;
    super::manifest::finish(ctx, &applied, &[], false, WaitArgs::default()).await
}

/// Returns a manifest without labels and annotations.
pub(super) fn new_manifest<K: Kind>(name: &Name, spec: K::Spec) -> Manifest {
    let (labels, annotations) = Default::default();
    let metadata = Metadata { name: name.clone(), labels, annotations };
    Manifest { metadata, kind: K::wrap(spec), line: 1 }
}

/// Removes an object. `remark` ends the note about it.
pub(super) async fn rm(ctx: &Ctx, noun: Noun, name: &Name, remark: &str) -> Result<()> {
    let path = [noun.plural, name.as_str()];
    let read = ctx.send_about(noun, name, &ApiCall::get(&path)).await?;
    grain::accept_not_found(ctx.client.send(&ApiCall::delete(&path, read.etag.as_deref())).await)?;
    ctx.print.note(&format!("{} {name} is removed{remark}", noun.word));
    Ok(())
}

/// Implements [`Object`] for kinds whose views have the fields `metadata` and `spec`.
macro_rules! objects {
    ($($kind:ident: $view:ident, $grid:path;)+) => {$(
        impl Object for $kind {
            fn grid(all: &[$view], theme: Theme) -> Grid {
                $grid(all, theme)
            }

            fn parts(view: &$view) -> (&MetadataView, Self::Spec) {
                (&view.metadata, view.spec.clone().into())
            }
        }
    )+};
}

objects! {
    Grains: GrainView, grains::grid;
    Volumes: VolumeView, volumes::grid;
    Nodes: NodeView, nodes::grid;
    Policies: PolicyView, policies::grid;
    Networks: NetworkView, networks::grid;
    Targets: TargetView, targets::grid;
    Notifiers: NotifierView, notify::grid;
}

impl Managed for Policies {
    const INFO_HELP: &str = "Show a policy";
    const RM_HELP: &str = "Remove a policy that no grain uses";
    const NOTHING: &str = "there are no policies";

    fn info(_: &Ctx, view: &PolicyView, theme: Theme) -> String {
        policies::info(view, theme)
    }
}

impl Managed for Networks {
    const INFO_HELP: &str = "Show a network and which grain has which address";
    const RM_HELP: &str = "Remove a network that no grain uses";
    const NOTHING: &str =
        "there are no networks yet; `scrapctl network create --help` shows how to create one";

    fn info(_: &Ctx, view: &NetworkView, theme: Theme) -> String {
        networks::info(view, theme)
    }
}

impl Managed for Targets {
    const INFO_HELP: &str = "Show a backup target";
    const RM_HELP: &str = "Remove a backup target that no policy uses; the backups on it stay";
    const NOTHING: &str =
        "there are no backup targets yet; `scrapctl target create --help` shows how to create one";

    fn info(ctx: &Ctx, view: &TargetView, theme: Theme) -> String {
        targets::info(view, &ctx.clock(), theme)
    }
}
