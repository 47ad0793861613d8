//! Chooses the applications and services that get new images in the window of their policy.
//!
//! **Invariant:** a service gets an image only if this or another service tries it in the same update.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::GrainId;
use scrap_schema::operation::Work;
use scrap_schema::spec::app::{App, Service};
use scrap_schema::time::Timestamp;

use crate::facts::observed::Observed;
use crate::state::cluster::{Cluster, Grain};

/// An application whose registries the leader should query now.
#[derive(Debug)]
pub struct DueUpdate {
    /// The application.
    pub grain: Grain,
    /// The services that may get a new image.
    pub services: BTreeSet<String>,
}

/// Returns the next application to update. `checked` states when this leader has last queried the registries of each.
#[must_use]
pub fn next_due(
    cluster: &Cluster,
    observed: &Observed,
    checked: &BTreeMap<GrainId, Timestamp>,
    now: Timestamp,
) -> Option<DueUpdate> {
    if is_updating(cluster) {
        return None;
    }
    cluster.grains.values().filter(|it| may_update(it)).find_map(|grain| {
        let opened = cluster.policy_of(grain).updates.as_ref()?.open_since(now)?;
        if checked.get(&grain.id).is_some_and(|at| *at >= opened) {
            return None;
        }
        let run = observed.report(grain.owner?, grain.id)?.run.as_ref()?;
        let services = with_running_image(grain.spec.app()?, &run.stopped_services);
        Some(DueUpdate { grain: grain.clone(), services })
    })
}

/// Returns whether an update of any application is in progress.
#[must_use]
pub fn is_updating(cluster: &Cluster) -> bool {
    let mut all = cluster.operations.values();
    all.any(|it| matches!(it.work, Work::Update { .. }) && !it.state.is_final())
}

/// Returns whether a grain still runs these services as in `before`, because its owner has refused their update.
#[must_use]
pub fn is_refused(grain: &Grain, before: &App, services: &BTreeMap<String, Service>) -> bool {
    let is_unchanged = |name| {
        grain.spec.app().is_some_and(|it| it.services.get(name) == before.services.get(name))
    };
    let has_error = |name| grain.app.update_errors.contains_key(name);
    may_update(grain) && services.keys().all(|name| is_unchanged(name) && has_error(name))
}

fn may_update(grain: &Grain) -> bool {
    let is_running = grain.is_free() && grain.should_run() && grain.started.is_some();
    is_running && grain.maintenance.is_none() && !grain.backups.is_test
}

/// Returns the services whose image a running service has. A stopped service must follow such an image, because it
/// would otherwise run an older program on the data of the running one.
fn with_running_image(app: &App, stopped: &BTreeSet<String>) -> BTreeSet<String> {
    let running = app.services.iter().filter(|(name, _)| !stopped.contains(*name));
    let images = BTreeSet::from_iter(running.map(|(_, service)| &service.image));
    let services = app.services.iter().filter(|(_, service)| images.contains(&service.image));
    services.map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_service_gets_a_new_image_only_with_a_running_one() {
        let services = [("web", "cloud"), ("cron", "cloud"), ("db", "postgres")];
        let services = services.map(|(name, image)| {
            (name.to_owned(), Service { image: image.to_owned(), ..Service::default() })
        });
        let app = App { services: services.into(), ..App::default() };
        for (stopped, updated) in
            [("", "cron db web"), ("db", "cron web"), ("cron", "cron db web"), ("cron web", "db")]
        {
            let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
            assert_eq!(with_running_image(&app, &names(stopped)), names(updated), "{stopped}");
        }
    }
}
