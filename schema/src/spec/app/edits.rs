//! Edited files of bound directories that arrive with an update. The supervisor writes them at the first start of the
//! new version, after the snapshot, so an undo brings the former files back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{App, Service};

/// The file of a grain with [`PendingEdits`], as JSON.
pub const PENDING_EDITS: &str = "/app.edits.json";

/// The edits for one version of an application.
#[derive(Serialize, Deserialize)]
pub struct PendingEdits {
    /// The version that gets them.
    pub app: App,
    /// The files by their place below `/volumes`.
    pub files: BTreeMap<String, EditedFile>,
}

/// The new version of a text file.
#[derive(Serialize, Deserialize)]
pub struct EditedFile {
    /// Its permission bits, if the grain lacks it.
    pub mode: u32,
    /// Its content.
    pub text: String,
}

impl PendingEdits {
    /// Returns whether an application is the version that gets the edits.
    #[must_use]
    pub fn are_for(&self, app: &App) -> bool {
        // The leader adds the architectures of an image later.
        let services = |app: &App| {
            let plain = |it: &Service| Service { architectures: Vec::new(), ..it.clone() };
            Vec::from_iter(app.services.iter().map(|(name, it)| (name.clone(), plain(it))))
        };
        services(&self.app) == services(app)
            && (&self.app.secret, self.app.subnet) == (&app.secret, app.subnet)
            && self.app.networks == app.networks
    }
}
