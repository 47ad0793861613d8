//! The four kinds of grains, each with the fields that only it has.

use std::sync::LazyLock;

use super::app::App;
use super::{Adoption, GrainSpec, Template};
use crate::id::Name;

/// What a grain runs. Code whose behaviour depends on this matches all variants, so that the compiler lists it when one
/// is added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload<'a> {
    /// A program of the node, without isolation.
    Process {
        /// The program and its arguments.
        command: &'a [String],
    },
    /// A whole system in a container or jail.
    System {
        /// The template that it is cloned from.
        template: &'a Name,
        /// Replaces the init of the template, unless it is empty.
        command: &'a [String],
    },
    /// Services from OCI images in one container.
    Application(&'a App),
    /// Files without a program, which other grains mount.
    Volume {
        /// The dataset of the user that it was made from.
        adopt: Option<&'a Adoption>,
    },
}

impl GrainSpec {
    /// Returns what the grain runs. A spec is the document as a user wrote it, so its fields can contradict each other
    /// until it is validated. The template then decides, so that no container becomes a program of the node.
    #[must_use]
    pub fn workload(&self) -> Workload<'_> {
        static EMPTY: LazyLock<App> = LazyLock::new(App::default);
        let command = &self.command;
        match &self.template {
            Template::Process => Workload::Process { command },
            Template::Named(template) => Workload::System { template, command },
            Template::Oci => Workload::Application(self.app.as_ref().unwrap_or(&EMPTY)),
            Template::Volume => Workload::Volume { adopt: self.adopt.as_ref() },
        }
    }

    /// Returns whether this is the stored form of a [`super::VolumeSpec`].
    #[must_use]
    pub fn is_volume(&self) -> bool {
        matches!(self.workload(), Workload::Volume { .. })
    }
}
