//! The four kinds of grains, each with the fields that only it has.

use self::Workload::{Application, Process, System, Volume};
use super::app::App;
use super::{Adoption, GrainSpec, Template};
use crate::id::Name;

/// What a grain runs. Code whose behaviour depends on this matches all variants, so that the compiler lists it when one
/// is added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Workload {
    /// A program of the node, without isolation.
    Process {
        /// The program and its arguments.
        command: Vec<String>,
    },
    /// A whole system in a container or jail.
    System {
        /// The template that it is cloned from.
        template: Name,
        /// Replaces the init of the template, unless it is empty.
        command: Vec<String>,
    },
    /// Services from OCI images in one container.
    Application(App),
    /// Files without a program, which other grains mount.
    Volume {
        /// The pool that it prefers.
        pool: Option<Name>,
        /// The dataset of the user that it was made from.
        adopt: Option<Adoption>,
    },
}

impl GrainSpec {
    /// Returns whether this is the stored form of a [`super::VolumeSpec`].
    #[must_use]
    pub fn is_volume(&self) -> bool {
        match self.workload {
            Volume { .. } => true,
            Process { .. } | System { .. } | Application(_) => false,
        }
    }

    /// Returns whether the grain has its own user ids, processes and addresses.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        match self.workload {
            System { .. } | Application(_) => true,
            Process { .. } | Volume { .. } => false,
        }
    }

    /// Returns the value of the key `template`.
    #[must_use]
    pub fn template(&self) -> Template {
        match &self.workload {
            Process { .. } => Template::Process,
            System { template, .. } => Template::Named(template.clone()),
            Application(_) => Template::Oci,
            Volume { .. } => Template::Volume,
        }
    }

    /// Returns the program and its arguments. Empty if the spec names none.
    #[must_use]
    pub fn command(&self) -> &[String] {
        match &self.workload {
            Process { command } | System { command, .. } => command,
            Application(_) | Volume { .. } => &[],
        }
    }

    /// Returns the application, if the grain is one.
    #[must_use]
    pub fn app(&self) -> Option<&App> {
        match &self.workload {
            Application(app) => Some(app),
            Process { .. } | System { .. } | Volume { .. } => None,
        }
    }

    /// Like [`Self::app`], for a change.
    pub fn app_mut(&mut self) -> Option<&mut App> {
        match &mut self.workload {
            Application(app) => Some(app),
            Process { .. } | System { .. } | Volume { .. } => None,
        }
    }

    /// Returns the pool that a volume prefers.
    #[must_use]
    pub fn pool(&self) -> Option<&Name> {
        match &self.workload {
            Volume { pool, .. } => pool.as_ref(),
            Process { .. } | System { .. } | Application(_) => None,
        }
    }

    /// Returns the dataset that a volume was made from.
    #[must_use]
    pub fn adoption(&self) -> Option<&Adoption> {
        match &self.workload {
            Volume { adopt, .. } => adopt.as_ref(),
            Process { .. } | System { .. } | Application(_) => None,
        }
    }

    /// Replaces the dataset that a volume was made from, and returns the former one. Other grains stay as they are.
    pub fn replace_adoption(&mut self, new: Option<Adoption>) -> Option<Adoption> {
        match &mut self.workload {
            Volume { adopt, .. } => std::mem::replace(adopt, new),
            Process { .. } | System { .. } | Application(_) => None,
        }
    }
}
