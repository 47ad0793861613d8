//! Compares a project with the application that it replaces.
//!
//! **Invariant:** a project without `.env` is incomplete if one of its variables would lose its value.

use scrap_schema::spec::app::{Service, ServiceMount};

use crate::Reader;
use crate::yaml::{Node, Source};

impl Reader<'_> {
    /// Returns the present form of the service that is being translated.
    fn present_service(&self) -> Option<&Service> {
        self.present?.services.get(&self.state.service)
    }

    /// Returns whether the grain has a volume already, so that it needs no content for it.
    pub(crate) fn has_volume(&self, source: &str) -> bool {
        let services = self.present.into_iter().flat_map(|app| app.services.values());
        services.flat_map(|it| &it.mounts).any(|it| it.source == source)
    }

    /// Records that each variable of the service can have come from an optional `.env` that does not exist.
    pub(crate) fn miss_environment(&self) {
        let names = self.present_service().into_iter().flat_map(|it| it.env.keys().cloned());
        self.unset.borrow_mut().extend(names);
    }

    /// Records the variable of a mount if the service would get another volume because it is not set.
    pub(crate) fn compare_mount(&mut self, mount: &ServiceMount, at: &Node) {
        let mut before = self.present_service().into_iter().flat_map(|it| &it.mounts);
        if before.any(|it| it.target == mount.target && it.source != mount.source) {
            self.state.emptied.extend(at.gap.iter().map(|gap| gap.name.clone()));
        }
    }

    /// Lists the variables as missing that have a value in the grain, and have none because `.env` does not exist.
    pub(crate) fn require_variables(&mut self) {
        let Some(present) = self.present.filter(|_| !self.exists(".env")) else { return };
        let spec = serde_json::to_string(present).unwrap_or_default().replace("$$", "");
        let is_emptied = |name: &String| {
            spec.contains(&format!("${{{name}}}"))
                && !self.state.private.variables.contains_key(name)
        };
        self.state.emptied.extend(self.unset.take().into_iter().filter(is_emptied));
        let at = Node::at(&Source::new(".env", ""), 0);
        let message =
            "the file does not exist, so these variables of the grain would lose their values";
        let hint = "restore the file, or create an empty one to apply the project without them";
        for name in &self.state.emptied {
            self.state.missing.add_item(&at, message, name, hint);
        }
    }
}
