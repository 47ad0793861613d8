//! The four kinds of grains, each with the fields that only it has.

use std::sync::LazyLock;

use self::Workload::{Application, Process, System, Volume};
use super::app::App;
use super::{Adoption, GrainSpec, Program, Template};
use crate::id::Name;

/// What a grain runs. Code whose behaviour depends on this matches all variants, so that the compiler lists it when one
/// is added.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most grains have a program")]
pub enum Workload {
    /// A program of the node, without isolation.
    Process {
        /// The program and its arguments.
        command: Vec<String>,
        /// Its settings.
        program: Program,
    },
    /// A whole system in a container or jail.
    System {
        /// The template that it is cloned from.
        template: Name,
        /// Replaces the init of the template, unless it is empty.
        command: Vec<String>,
        /// Its settings.
        program: Program,
    },
    /// Services from OCI images in one container.
    Application {
        /// The services.
        app: App,
        /// Its settings.
        program: Program,
    },
    /// Files without a program, which other grains mount.
    Volume {
        /// The pool that it prefers.
        pool: Option<Name>,
        /// The dataset of the user that it was made from.
        adopt: Option<Adoption>,
    },
}

impl Program {
    /// Returns the values that the document of a volume has in place of a program.
    pub(super) fn none() -> Self {
        Self { running: false, ..Self::default() }
    }
}

impl GrainSpec {
    /// Returns the settings of the program. Those of a volume are constant: it does not run, and uses nothing.
    #[must_use]
    pub fn program(&self) -> &Program {
        static NONE: LazyLock<Program> = LazyLock::new(Program::none);
        match &self.workload {
            Process { program, .. } | System { program, .. } | Application { program, .. } => {
                program
            }
            Volume { .. } => &NONE,
        }
    }

    /// Returns the settings of the program for a change, unless the grain is a volume.
    pub fn program_mut(&mut self) -> Option<&mut Program> {
        match &mut self.workload {
            Process { program, .. } | System { program, .. } | Application { program, .. } => {
                Some(program)
            }
            Volume { .. } => None,
        }
    }

    /// Sets whether the program should run, if the grain has one.
    pub fn set_running(&mut self, running: bool) {
        self.program_mut().into_iter().for_each(|it| it.running = running);
    }

    /// Returns whether this is the stored form of a [`super::VolumeSpec`].
    #[must_use]
    pub fn is_volume(&self) -> bool {
        match self.workload {
            Volume { .. } => true,
            Process { .. } | System { .. } | Application { .. } => false,
        }
    }

    /// Returns whether the grain has its own user ids, processes and addresses.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        match self.workload {
            System { .. } | Application { .. } => true,
            Process { .. } | Volume { .. } => false,
        }
    }

    /// Returns the value of the key `template`.
    #[must_use]
    pub fn template(&self) -> Template {
        match &self.workload {
            Process { .. } => Template::Process,
            System { template, .. } => Template::Named(template.clone()),
            Application { .. } => Template::Oci,
            Volume { .. } => Template::Volume,
        }
    }

    /// Returns the program and its arguments. Empty if the spec names none.
    #[must_use]
    pub fn command(&self) -> &[String] {
        match &self.workload {
            Process { command, .. } | System { command, .. } => command,
            Application { .. } | Volume { .. } => &[],
        }
    }

    /// Returns the application, if the grain is one.
    #[must_use]
    pub fn app(&self) -> Option<&App> {
        match &self.workload {
            Application { app, .. } => Some(app),
            Process { .. } | System { .. } | Volume { .. } => None,
        }
    }

    /// Like [`Self::app`], for a change.
    pub fn app_mut(&mut self) -> Option<&mut App> {
        match &mut self.workload {
            Application { app, .. } => Some(app),
            Process { .. } | System { .. } | Volume { .. } => None,
        }
    }

    /// Returns the pool that a volume prefers.
    #[must_use]
    pub fn pool(&self) -> Option<&Name> {
        match &self.workload {
            Volume { pool, .. } => pool.as_ref(),
            Process { .. } | System { .. } | Application { .. } => None,
        }
    }

    /// Returns the dataset that a volume was made from.
    #[must_use]
    pub fn adoption(&self) -> Option<&Adoption> {
        match &self.workload {
            Volume { adopt, .. } => adopt.as_ref(),
            Process { .. } | System { .. } | Application { .. } => None,
        }
    }

    /// Replaces the dataset that a volume was made from, and returns the former one. Other grains stay as they are.
    pub fn replace_adoption(&mut self, new: Option<Adoption>) -> Option<Adoption> {
        match &mut self.workload {
            Volume { adopt, .. } => std::mem::replace(adopt, new),
            Process { .. } | System { .. } | Application { .. } => None,
        }
    }
}
