//! Relations between volumes and the grains that mount them. A volume is a [`Grain`] without a program.
//!
//! A *group* is what has to be on one node: the grains that should run, with their volumes, and with the other grains
//! on these volumes. A stopped grain connects nothing, nor does one that has found no place beside its volume. A
//! volume is always in the group of its children, and a grain that mounts it also mounts them.

use std::collections::BTreeMap;

use scrap_schema::id::Name;
use scrap_schema::spec::GrainSpec;

use super::{Cluster, Grain};

impl Grain {
    /// Returns whether this is a volume.
    #[must_use]
    pub fn is_volume(&self) -> bool {
        self.spec.is_volume()
    }

    /// Returns `grain` or `volume`.
    #[must_use]
    pub fn noun(&self) -> &'static str {
        if self.is_volume() { "volume" } else { "grain" }
    }

    /// Returns noun and name, such as `volume photos`.
    #[must_use]
    pub fn title(&self) -> String {
        format!("{} {}", self.noun(), self.name)
    }

    /// Returns the secrets that can contain its compose projects, beginning with the one for its present name.
    pub fn source_secrets(&self) -> impl Iterator<Item = Name> {
        [&self.name]
            .into_iter()
            .chain(&self.former_names)
            .filter_map(scrap_schema::api::source_secret)
    }

    /// Returns whether this is a volume, or a grain that mounts one.
    #[must_use]
    pub fn shares(&self) -> bool {
        self.is_volume() || self.spec.volume_names().next().is_some()
    }

    /// Returns the children of a volume by their paths, so the outer ones come first.
    #[must_use]
    pub fn mounted_children(&self) -> BTreeMap<String, Name> {
        self.children.iter().filter_map(|it| Some((it.path.clone()?, it.name.clone()))).collect()
    }

    fn has_child(&self, name: &Name) -> bool {
        self.children.iter().any(|it| it.name == *name)
    }

    /// `trashed_until` distinguishes volumes of the same name in the trash.
    fn is_parent_of(&self, other: &Self) -> bool {
        self.has_child(&other.name)
            && other.is_volume()
            && other.id != self.id
            && other.trashed_until == self.trashed_until
    }

    /// Returns whether its spec has this volume.
    #[must_use]
    pub fn mounts(&self, volume: &Name) -> bool {
        self.spec.volume_names().any(|name| name == volume)
    }
}

impl Cluster {
    /// Returns the volume with this name, unless it is in the trash.
    #[must_use]
    pub fn volume_named(&self, name: &Name) -> Option<&Grain> {
        self.grain_named(name).filter(|it| it.is_volume())
    }

    /// Returns the children of a volume. One can be missing after a restore.
    pub fn children_of<'a>(&'a self, parent: &'a Grain) -> impl Iterator<Item = &'a Grain> {
        let all = (!parent.children.is_empty()).then(|| self.grains.values()).into_iter().flatten();
        all.filter(|it| parent.is_parent_of(it))
    }

    /// Returns the topmost volume that has this one among its children.
    #[must_use]
    pub fn parent_of(&self, child: &Grain) -> Option<&Grain> {
        let all = child.is_volume().then(|| self.grains.values())?;
        all.filter(|it| it.is_parent_of(child)).max_by_key(|it| it.children.len())
    }

    /// Returns the volume that adopts the dataset directly above that of a child, and thereby renames both.
    #[must_use]
    pub fn adopted_above(&self, child: &Grain) -> Option<&Grain> {
        let (above, _) = child.spec.adoption()?.dataset.rsplit_once('/')?;
        let parent = self.parent_of(child)?;
        self.children_of(parent)
            .chain([parent])
            .find(|it| it.spec.adoption().is_some_and(|it| it.dataset == above))
    }

    /// Returns the names of volumes and of their children, each once.
    pub fn with_children<'a>(
        &'a self,
        names: impl IntoIterator<Item = &'a Name>,
    ) -> std::vec::IntoIter<&'a Name> {
        let mut all = Vec::new();
        for name in names {
            let children = self.volume_named(name).into_iter().flat_map(|it| &it.children);
            for name in [name].into_iter().chain(children.map(|it| &it.name)) {
                if !all.contains(&name) {
                    all.push(name);
                }
            }
        }
        all.into_iter()
    }

    /// Returns the volumes that a spec mounts.
    pub fn volumes_of<'a>(&'a self, spec: &'a GrainSpec) -> impl Iterator<Item = &'a Grain> {
        self.volumes_named(spec.volume_names())
    }

    /// Returns the volumes with these names, and their children.
    pub(crate) fn volumes_named<'a>(
        &'a self,
        names: impl IntoIterator<Item = &'a Name>,
    ) -> impl Iterator<Item = &'a Grain> {
        self.with_children(names).filter_map(|name| self.volume_named(name))
    }

    /// Returns whether the names contain a volume or its parent.
    fn covers<'a>(&self, mut names: impl Iterator<Item = &'a Name>, volume: &Name) -> bool {
        names.any(|name| {
            name == volume || self.volume_named(name).is_some_and(|it| it.has_child(volume))
        })
    }

    fn mounts(&self, grain: &Grain, volume: &Grain) -> bool {
        self.covers(grain.spec.volume_names(), &volume.name)
    }

    /// Returns whether the processes of a grain can write to a volume, also those that were started with an earlier spec.
    pub(crate) fn writes_to(&self, grain: &Grain, volume: &Name) -> bool {
        self.covers(grain.spec.written_volumes().chain(&grain.former_volumes), volume)
    }

    /// Returns the volumes to which a grain can write. A former volume counts until it has left the node.
    pub(crate) fn written_volumes<'a>(
        &'a self,
        grain: &'a Grain,
    ) -> impl Iterator<Item = &'a Grain> {
        let former = self.volumes_named(&grain.former_volumes).filter(|it| it.owner == grain.owner);
        self.volumes_named(grain.spec.written_volumes()).chain(former)
    }

    /// Returns the grains whose processes can have a volume mounted. This includes those in the trash, and those that
    /// were not restarted since it was removed from their spec. Returns nothing for a grain.
    pub fn users_of<'a>(&'a self, volume: &'a Grain) -> impl Iterator<Item = &'a Grain> {
        let is_mountable = volume.is_volume() && volume.trashed_until.is_none();
        let all = is_mountable.then(|| self.grains.values()).into_iter().flatten();
        all.filter(|it| self.covers(it.spec.volume_names().chain(&it.former_volumes), &volume.name))
    }

    /// Returns a grain or a volume with the other members of its group: the volumes first, then by id.
    #[must_use]
    pub fn group_of<'a>(&'a self, grain: &'a Grain) -> Vec<&'a Grain> {
        let mut group = vec![grain];
        let mut done = 0;
        while let Some(member) = group.get(done).copied().filter(|it| it.trashed_until.is_none()) {
            let is_placed = |it: &Grain| it.owner.is_some() || member.owner.is_none();
            let users = self
                .users_of(member)
                .filter(|it| it.is_wanted() && self.mounts(it, member) && is_placed(it));
            let relatives = self.children_of(member).chain(self.parent_of(member));
            for other in users.chain(self.volumes_of(&member.spec)).chain(relatives) {
                if group.iter().all(|it| it.id != other.id) {
                    group.push(other);
                }
            }
            done = group.len().min(done.saturating_add(1));
        }
        group.sort_by_key(|it| (!it.is_volume(), it.id));
        group
    }

    /// Returns what a migration of a grain takes along: its group, and the stopped grains beside it that mount only
    /// volumes of this group.
    #[must_use]
    pub fn moved_with<'a>(&'a self, grain: &'a Grain) -> Vec<&'a Grain> {
        let mut all = self.group_of(grain);
        let has = |all: &[&Grain], other: &Grain| all.iter().any(|it| it.id == other.id);
        for volume in all.clone() {
            for user in self.users_of(volume).filter(|it| self.mounts(it, volume)) {
                let is_beside = user.owner == volume.owner && user.trashed_until.is_none();
                let is_covered = self.volumes_of(&user.spec).all(|it| has(&all, it));
                if is_beside && is_covered && !has(&all, user) {
                    all.push(user);
                }
            }
        }
        all
    }

    /// Returns the grains of the migration in progress, the one that leads it first. Without a migration of a group,
    /// this is only the grain itself.
    pub(crate) fn companions<'a>(&'a self, grain: &'a Grain) -> Vec<&'a Grain> {
        let Some(lead) = grain.moves_with.filter(|_| grain.stage.is_migrating()) else {
            return vec![grain];
        };
        let is_companion = |it: &&Grain| {
            it.moves_with == Some(lead) && it.stage.operation() == grain.stage.operation()
        };
        let mut all: Vec<&Grain> = self.grains.values().filter(is_companion).collect();
        all.sort_by_key(|it| it.id != lead);
        all
    }

    /// Returns whether a grain should run now, or a volume is mounted by one that should.
    #[must_use]
    pub fn is_needed(&self, grain: &Grain) -> bool {
        grain.should_run()
            || self.users_of(grain).any(|it| it.should_run() && self.mounts(it, grain))
    }

    /// Returns the grains that can write to a volume on its owner.
    pub(crate) fn writers_of<'a>(&'a self, volume: &'a Grain) -> impl Iterator<Item = &'a Grain> {
        self.users_of(volume).filter(|it| it.owner == volume.owner)
    }

    /// Returns whether nothing writes to the data of a grain or a volume after the lease of its owner has expired.
    #[must_use]
    pub fn is_armed(&self, grain: &Grain) -> bool {
        grain.armed && self.writers_of(grain).all(|it| it.armed)
    }

    /// Corrects the noun in a message that was written for grains, if it is about a volume.
    #[must_use]
    pub fn with_nouns(&self, message: &str) -> String {
        let mut parts = message.split("grain ");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let is_letter = |it: char| it.is_ascii_alphanumeric() || it == '-';
            let word = part.trim_start_matches('`').split(|it| !is_letter(it)).next();
            let name = word.and_then(|word| word.parse::<Name>().ok());
            let named = name.and_then(|name| self.grain_named(&name));
            text.extend([named.map_or("grain", Grain::noun), " ", part]);
        }
        text
    }
}
