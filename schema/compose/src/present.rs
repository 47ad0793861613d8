//! Compares a project with the application that it replaces.
//!
//! **Invariant:** a project without `.env` is incomplete if one of its variables would lose its value.

use std::path::Path;

use scrap_schema::api::ProjectSource;
use scrap_schema::spec::app::{MountKind, Service, ServiceMount, is_hashed_copy};
use scrap_schema::strict::list;

use crate::change::Refused;
use crate::source::names_a_secret;
use crate::yaml::{Node, Source};
use crate::{Project, Reader};

const LOST: &str =
    "the file does not exist, so these variables of the grain would lose their values";
const RESTORE: &str = "restore the file, or create an empty one to apply the project without them";

impl Project {
    /// Checks that the project has each `.env` that it had when it was last applied. The spec does not show the
    /// variables that select an image, a port or a profile.
    ///
    /// # Errors
    /// Names the variables that would get their defaults.
    pub fn require_variables_of(&self, last: &ProjectSource) -> Result<(), Refused> {
        let mut lost = crate::source::variables(last);
        lost.retain(|it| {
            Path::new(&it.file).ends_with(".env")
                && !self.source.files.contains_key(&it.file)
                && self.unset.contains(&it.name)
        });
        let Some(first) = lost.first() else { return Ok(()) };
        let names = list(lost.iter().map(|it| it.name.as_str()));
        Err(Refused {
            message: format!("{}: {LOST}: {names}", first.file),
            hint: RESTORE.to_owned(),
        })
    }

    /// Returns whether both projects have passwords of the same names, and none of these is equal. Two installations of
    /// one application often differ in nothing else.
    #[must_use]
    pub fn has_other_passwords_than(&self, other: &Self) -> bool {
        let passwords = self.private.variables.iter().filter(|(name, _)| names_a_secret(name));
        let mut pairs = passwords
            .filter_map(|(name, value)| Some((value, other.private.variables.get(name)?)))
            .filter(|(new, old)| !new.is_empty() && !old.is_empty())
            .peekable();
        pairs.peek().is_some() && pairs.all(|(new, old)| new != old)
    }
}

impl Reader<'_> {
    /// Returns the present form of the service that is being translated.
    fn present_service(&self) -> Option<&Service> {
        self.present?.services.get(&self.state.service)
    }

    /// Returns whether the grain has a volume already, so that it needs no content for it.
    pub(crate) fn has_volume(&self, source: &str) -> bool {
        let services = self.present.into_iter().flat_map(|app| app.services.values());
        services.flat_map(|it| &it.mounts).any(|it| Path::new(&it.source).starts_with(source))
    }

    /// Returns whether the grain has a complete copy of a bound path.
    pub(crate) fn has_copy(&self, source: &str) -> bool {
        let mut mounts = self.present_service().into_iter().flat_map(|it| &it.mounts);
        self.present.is_some_and(|app| app.incoming.is_none())
            && mounts.any(|it| it.kind == MountKind::Folder && it.source == source)
    }

    /// Returns the hashed copy that the service has at the target of a read-only mount.
    pub(crate) fn hashed_copy_for(&self, mount: &ServiceMount) -> Option<String> {
        let before = self.present_service()?.mounts.iter().find(|it| it.target == mount.target)?;
        (mount.read_only && is_hashed_copy(&before.source)).then(|| before.source.clone())
    }

    /// Returns the image of the service if it was uploaded.
    pub(crate) fn uploaded_image(&self) -> Option<String> {
        Some(self.present_service()?.image.clone()).filter(|it| it.starts_with("localhost/"))
    }

    /// Returns the name that Docker gives to a volume or a network without `name`.
    pub(crate) fn default_name(&self, key: &str) -> String {
        let project = self.state.variables.get("COMPOSE_PROJECT_NAME");
        format!("{}_{key}", project.map_or("", String::as_str))
    }

    /// Returns the directory that the grain has for the volume with this `name`, unless it is the key of another one.
    pub(crate) fn folder_of_volume(&self, root: &Node, name: &str) -> Option<String> {
        let mounts = self.present?.services.values().flat_map(|it| &it.mounts);
        let folder = mounts.filter(|it| it.kind == MountKind::Volume).find_map(|mount| {
            let folder = mount.source.split('/').next()?;
            let known = mount.name.clone().unwrap_or_else(|| self.default_name(folder));
            (known == name).then_some(folder)
        })?;
        root.get("volumes")?.get(folder).is_none().then(|| folder.to_owned())
    }

    /// Records that each variable of the service can have come from an optional `.env` that does not exist.
    pub(crate) fn miss_environment(&self) {
        let names = self.present_service().into_iter().flat_map(|it| it.env.keys().cloned());
        self.unset.borrow_mut().extend(names);
    }

    /// Records that a service would get another volume, and the variable that causes this by not being set.
    pub(crate) fn compare_mount(&mut self, mount: &ServiceMount, at: &Node) {
        let mut before = self.present_service().into_iter().flat_map(|it| &it.mounts);
        let Some(before) =
            before.find(|it| it.target == mount.target && it.source != mount.source).cloned()
        else {
            return;
        };
        self.state.emptied.extend(at.gap.iter().map(|gap| gap.name.clone()));
        let is_data = |it: &ServiceMount| {
            it.kind == MountKind::Volume || it.kind == MountKind::Folder && !it.read_only
        };
        if is_data(&before) && is_data(mount) && !self.has_volume(&mount.source) {
            let message = format!(
                "gets another volume at `{}`, and its present data stay in `/volumes/{}`",
                mount.target, before.source
            );
            self.note(at, &message, "to keep using them, give the volume its previous key or path");
        }
    }

    /// Lists the variables as missing that have a value in the grain, and have none because `.env` does not exist.
    pub(crate) fn require_variables(&mut self) {
        let Some(present) = self.present.filter(|_| !self.exists(".env")) else { return };
        let spec = serde_json::to_string(present).unwrap_or_default().replace("$$", "");
        let is_emptied = |name: &&String| {
            spec.contains(&format!("${{{name}}}"))
                && !self.state.private.variables.contains_key(*name)
        };
        self.state.emptied.extend(self.unset.borrow().iter().filter(is_emptied).cloned());
        let at = Node::at(&Source::new(".env", ""), 0);
        for name in &self.state.emptied {
            self.state.missing.add_item(&at, LOST, name, RESTORE);
        }
    }
}
