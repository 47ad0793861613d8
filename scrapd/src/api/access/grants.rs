//! Checks who may give a grain a part of a node, a volume, the login of a target or a notifier, or a name that protects
//! others. Every change passes this check, whichever route it takes.

use std::collections::BTreeSet;

use reqwest::Url;
use scrap_decide::state::cluster::Cluster;
use scrap_schema::access::Role;
use scrap_schema::command::{ApplyItem, BackupCommand, Command, GrainDefinition};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::spec::{GrainSpec, HostName};

use super::oidc::Login;
use super::principal::Principal;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::view;

/// Checks the specs in a command.
///
/// # Errors
/// If one adds a device, a directory, a dataset, a name of the dashboard, or a reserved name or secret and the client is
/// no admin, or a volume that the client may not see. Also if it lacks the values that are hidden from
/// viewers.
pub(crate) fn check_grants(
    cluster: &Cluster,
    login: Option<&Login>,
    principal: &Principal,
    command: &Command,
) -> ApiResult<()> {
    let issuer = login.and_then(|it| Url::parse(&it.config().issuer).ok());
    let check = |wanted: &GrainSpec, has: Option<&GrainSpec>| {
        check_spec(cluster, principal, wanted, has)?;
        check_secrets(cluster, principal, wanted, has)?;
        check_names(cluster, principal, wanted, has, issuer.as_ref().and_then(Url::host_str))
    };
    let check_named = |GrainDefinition { name, spec, .. }: &GrainDefinition| {
        check(spec, cluster.grain_named(name).map(|it| &it.spec))
    };
    match command {
        Command::UpdateGrain { grain, spec, .. } => {
            check(spec, cluster.grains.get(grain).map(|it| &it.spec))
        }
        Command::CreateGrain { definition, .. }
        | Command::StartOperation { definition: Some(definition), .. } => {
            check(&definition.spec, None)
        }
        Command::Backup(command) => match &**command {
            BackupCommand::Restore { definition: Some(it), .. } => check(&it.spec, None),
            _ => Ok(()),
        },
        Command::Apply { items, .. } => items.iter().try_for_each(|item| match item {
            ApplyItem::Grain { definition, .. } => check_named(definition),
            _ => Ok(()),
        }),
        _ => Ok(()),
    }
}

/// Reserves the secrets of backup targets and notifiers for admins. The users of a grain can read its secrets, and its
/// registries receive the pull secret.
fn check_secrets(
    cluster: &Cluster,
    principal: &Principal,
    wanted: &GrainSpec,
    has: Option<&GrainSpec>,
) -> ApiResult<()> {
    let secrets = |spec: &GrainSpec| -> BTreeSet<Name> {
        let pull_secret = spec.app().and_then(|it| it.pull_secret.as_ref());
        spec.program().secrets.iter().chain(pull_secret).cloned().collect()
    };
    let new = &secrets(wanted) - &has.map(secrets).unwrap_or_default();
    let of_targets = cluster.targets.values().flat_map(|it| it.spec.secrets()).cloned();
    let of_notifiers =
        cluster.notifier_names().filter_map(|it| Some(cluster.notifier(it)?.0.secret));
    match of_targets.chain(of_notifiers).find(|it| new.contains(it)) {
        Some(name) if principal.authorize(Role::Admin).is_err() => {
            let who = &principal.who;
            let detail = format!(
                "{who} is no admin, and a backup target or a notifier uses the secret {name}"
            );
            Err(ApiError::new(Code::Forbidden, detail).hint(
                "use another secret, or let an admin add it; later changes by others keep it",
            ))
        }
        _ => Ok(()),
    }
}

/// Reserves the names of login services and of the identity provider for admins, also while no grain has them. Their
/// holder decides who gets access to other grains, or to the cluster.
fn check_names(
    cluster: &Cluster,
    principal: &Principal,
    wanted: &GrainSpec,
    has: Option<&GrainSpec>,
    provider: Option<&str>,
) -> ApiResult<()> {
    let is_reserved = |host: &&HostName| {
        let mut rules = cluster.grains.values().flat_map(|it| &it.program().ingress);
        provider == Some(host.as_str()) || rules.any(|it| it.auth.as_ref() == Some(host))
    };
    let is_new = |host: &&HostName| has.is_none_or(|it| it.hosts().all(|old| old != *host));
    match wanted.hosts().filter(is_new).find(is_reserved) {
        Some(host) if principal.authorize(Role::Admin).is_err() => {
            let who = &principal.who;
            let detail = format!("{who} is no admin, and the name {host} is reserved for a login");
            Err(ApiError::new(Code::Forbidden, detail).hint(
                "choose another name, or let an admin add it; later changes by others keep it",
            ))
        }
        _ => Ok(()),
    }
}

fn check_spec(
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
