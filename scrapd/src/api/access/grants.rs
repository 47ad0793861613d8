//! Checks who may give a grain a part of a node, or a volume. Every change passes this check, whichever route it takes.

use scrap_decide::state::cluster::Cluster;
use scrap_schema::access::Role;
use scrap_schema::command::{ApplyItem, BackupCommand, Command, GrainDefinition};
use scrap_schema::problem::Code;
use scrap_schema::spec::GrainSpec;

use super::principal::Principal;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::view;

/// Checks the specs in a command.
///
/// # Errors
/// If one adds a device, a directory, a dataset or a name of the dashboard and the client is no admin, or a volume that
/// the client may not see. Also if it lacks the values that are hidden from viewers.
pub(crate) fn check_grants(
    cluster: &Cluster,
    principal: &Principal,
    command: &Command,
) -> ApiResult<()> {
    let check_named = |GrainDefinition { name, spec, .. }: &GrainDefinition| {
        check(cluster, principal, spec, cluster.grain_named(name).map(|it| &it.spec))
    };
    match command {
        Command::UpdateGrain { grain, spec, .. } => {
            check(cluster, principal, spec, cluster.grains.get(grain).map(|it| &it.spec))
        }
        Command::CreateGrain { definition, .. }
        | Command::StartOperation { definition: Some(definition), .. } => {
            check(cluster, principal, &definition.spec, None)
        }
        Command::Backup(command) => match &**command {
            BackupCommand::Restore { definition: Some(it), .. } => {
                check(cluster, principal, &it.spec, None)
            }
            _ => Ok(()),
        },
        Command::Apply { items, .. } => items.iter().try_for_each(|item| match item {
            ApplyItem::Grain { definition, .. } => check_named(definition),
            _ => Ok(()),
        }),
        _ => Ok(()),
    }
}

fn check(
    cluster: &Cluster,
    principal: &Principal,
    wanted: &GrainSpec,
    has: Option<&GrainSpec>,
) -> ApiResult<()> {
    if view::has_hidden_values(wanted) {
        let detail = format!("the manifest has `{}` in place of a value", view::HIDDEN);
        let hint = "get it again as an operator: scrapctl get grain GRAIN --bare";
        return Err(ApiError::invalid("/spec", &detail).hint(hint));
    }
    let present = || has.into_iter().flat_map(|it| &it.program().volumes);
    let new = wanted.program().volumes.iter().filter(|it| {
        !present().any(|old| {
            (&old.name, &old.directory) == (&it.name, &it.directory)
                && (it.read_only || !old.read_only)
        })
    });
    for name in new.clone().filter_map(|it| it.name.as_ref()) {
        principal
            .check_may_find(cluster, name.as_str())
            .map_err(|_| ApiError::not_found("volume", name))?;
    }
    let has_device = |source: &_| {
        has.is_some_and(|it| it.program().devices.iter().any(|it| it.source == *source))
    };
    let device = wanted.program().devices.iter().find(|it| !has_device(&it.source));
    let adopted = wanted.adoption().filter(|_| has.is_none());
    let had = |rule| {
        has.is_some_and(|it| it.program().proxy.is_some() && it.program().ingress.contains(rule))
    };
    let is_new_dashboard = wanted.program().proxy.is_some()
        && wanted.program().ingress.iter().any(|it| it.host.is_some() && !had(it));
    let granted = (device.map(|it| format!("device {}", it.source)))
        .or_else(|| {
            new.filter_map(|it| it.directory.as_ref()).next().map(|it| format!("directory {it}"))
        })
        .or_else(|| adopted.map(|it| format!("dataset {}", it.dataset)))
        .or_else(|| is_new_dashboard.then(|| "a name for the dashboard".to_owned()));
    match granted.filter(|_| principal.authorize(Role::Admin).is_err()) {
        None => Ok(()),
        Some(what) => {
            let detail = format!(
                "{} is no admin, and only an admin can grant {what} of a node",
                principal.who
            );
            Err(ApiError::new(Code::Forbidden, detail)
                .hint("let an admin add it; later changes by others keep it"))
        }
    }
}
