//! Prepares the roots, volumes, networks and cgroups of a plan, and finds the services that another plan changes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use scrap_schema::spec::app::{MountKind, PrivateValues, ServiceMount};

use crate::linux::network::Layout;
use crate::linux::output::{log, summary};
use crate::linux::project_files::contains_file;
use crate::linux::record::Records;
use crate::linux::service::Unit;
use crate::linux::{
    Context as _, RUN, Result, bundle, folder_of, layers, limits, network, project_files,
    read_json, volumes,
};
use crate::{INSIDE, Plan};

/// A plan with what is derived from it.
pub(super) struct Setup {
    pub(super) plan: Plan,
    values: PrivateValues,
    layout: Layout,
}

impl Setup {
    /// Reads the plan at the start of the container, and creates the bridges.
    pub(super) fn first() -> Result<Self> {
        let plan = Plan::load()?;
        Ok(Self { values: plan.private_values()?, layout: network::create(&plan.app)?, plan })
    }

    /// Reads the plan in a file of [`INSIDE`]. Fails if it needs a new container.
    pub(super) fn next(&self, file: &str) -> Result<Self> {
        let plan: Plan = read_json(&Path::new(INSIDE).join(file))?;
        let outer = |it: &Plan| (it.container.clone(), it.generation.clone(), it.devices.clone());
        if outer(&plan) != outer(&self.plan) {
            return Err("settings of the whole grain change".to_owned());
        }
        let values = plan.private_values()?;
        Ok(Self { values, layout: self.layout.changed_for(&plan.app)?, plan })
    }

    /// Returns whether a service has the same definition, files, secrets and addresses in both plans.
    pub(super) fn agrees_on(&self, other: &Self, name: &str) -> bool {
        self.inputs_of(name) == other.inputs_of(name) && self.layout.agrees_on(&other.layout, name)
    }

    fn inputs_of(&self, name: &str) -> Option<impl PartialEq> {
        let (plan, values, service) = (&self.plan, &self.values, self.plan.app.services.get(name)?);
        let is_mounted = |path: &str| service.mounts.iter().any(|it| contains_file(it, path));
        let files = values.files.iter().filter(|(path, _)| is_mounted(path));
        let files = files.map(|(path, file)| {
            (path.clone(), file.clone(), project_files::is_kept(plan, values, path))
        });
        let secrets: Vec<String> = plan.secrets_of(service).cloned().collect();
        Some((layers::definition_hash(service, values), files.collect::<Vec<_>>(), secrets))
    }

    /// Returns the mounts of a service that are in the dataset of the grain.
    fn data_of(&self, name: &str) -> Vec<ServiceMount> {
        let Ok((service, image)) = self.plan.service(name) else { return Vec::new() };
        let mut all = self.plan.mounts(name, service, &image);
        all.retain(|it| match it.kind {
            MountKind::Volume | MountKind::Folder => true,
            MountKind::Project => project_files::is_kept(&self.plan, &self.values, &it.source),
            MountKind::Shared | MountKind::Tmpfs | MountKind::TimeZone => false,
        });
        all
    }

    /// Returns whether a service can write to a volume or a file in the dataset of the grain.
    pub(super) fn has_data(&self, name: &str) -> bool {
        self.data_of(name).iter().any(|it| !it.read_only)
    }

    /// Returns whether another service can replace a volume of this one by filling it.
    pub(super) fn shares_empty_volume(&self, name: &str) -> bool {
        let others = self.plan.app.services.keys().filter(|it| *it != name);
        let others: BTreeSet<String> =
            others.flat_map(|it| self.data_of(it)).map(|it| it.source).collect();
        self.data_of(name).iter().any(|it| {
            it.kind == MountKind::Volume
                && others.contains(&it.source)
                && volumes::path_of(&it.source).is_ok_and(|path| volumes::is_empty_folder(&path))
        })
    }

    /// Adds the units that are missing in `units`, and prepares their start. The present ones run.
    pub(super) fn create_units(&self, units: &mut Vec<Unit>, records: &Records) -> Result<()> {
        let Self { plan, values, layout } = self;
        let running: BTreeSet<String> = units.iter().map(|it| it.name.clone()).collect();
        volumes::record_version(plan)?;
        for (name, service) in plan.app.services.iter().filter(|(it, _)| !running.contains(*it)) {
            fs::create_dir_all(folder_of(name)).cannot(format_args!("create a folder in {RUN}"))?;
            limits::create(name, &service.process);
            for notice in bundle::notices(&service.process) {
                log(format_args!("{name} {}", summary(&notice)));
            }
        }
        let renewed = layers::mount_all(plan, values, &running)?;
        if plan.app.incoming.is_none() {
            volumes::create_missing(plan, values, &renewed)?;
            layers::remove_outdated(plan)?;
            project_files::update(plan, values)?;
            project_files::write_pending_edits(plan)?;
        }
        network::configure(&plan.app, layout, &running)?;
        let order = plan.app.start_order();
        let create = |name: &&str| {
            Unit::new(name, (plan, values), layout, records.get(*name).cloned().unwrap_or_default())
        };
        for new in order.iter().map(create).collect::<Result<Vec<_>>>()? {
            match units.iter_mut().find(|it| it.name == new.name) {
                Some(unit) => unit.adopt(new),
                None => units.push(new),
            }
        }
        units.sort_by_key(|unit| order.iter().position(|name| *name == unit.name));
        Ok(())
    }
}
