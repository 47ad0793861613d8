//! `/v1/secrets`: secrets of grains, for example passwords and keys. The API accepts their values but never returns
//! them.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::state::cluster::{Cluster, SecretState};
use scrap_schema::api::{FieldChange, SecretView};
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::spec::app::PrivateValues;

use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, json_response};
use crate::logging::chain;

/// Maximum size of a secret. A key or a certificate with its chain is smaller.
pub(crate) const SECRET_MAX: usize = 64 << 10;

fn view(cluster: &Cluster, name: &Name, secret: &SecretState) -> SecretView {
    let uses = cluster.grains.values().filter(|grain| {
        grain.program().secrets.contains(name) || grain.source_secrets().any(|it| it == *name)
    });
    let (by, set) = (secret.by.clone(), secret.set);
    SecretView { name: name.clone(), by, set, grains: uses.map(|it| it.name.clone()).collect() }
}

/// Lists all secrets by name, without their values.
#[utoipa::path(get, path = "/v1/secrets", operation_id = "list_secrets", tag = "secrets",
    responses((status = 200, description = "Secrets by name", body = [SecretView])))]
pub(crate) async fn list(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    Ok(api.read(|cluster| {
        let secrets = cluster.secrets.iter();
        let views: Vec<SecretView> =
            secrets.map(|(name, secret)| view(cluster, name, secret)).collect();
        json_response(cluster.index, views)
    }))
}

/// Creates or changes a secret. Grains receive the value when they start.
#[utoipa::path(put, path = "/v1/secrets/{name}", operation_id = "put_secret", tag = "secrets",
    request_body(content = String, description = "The value of the secret", content_type = "application/octet-stream"),
    responses((status = 200, description = "The secret, without its value", body = SecretView)))]
pub(crate) async fn put(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let name: Name = name.parse()?;
    if request.body.is_empty() || request.body.len() > SECRET_MAX {
        let detail = format!("a secret has 1 to {SECRET_MAX} bytes");
        return Err(
            ApiError::new(Code::BadRequest, detail).hint("send it as the body of the request")
        );
    }
    api.propose(&request, put_command(&api, &name, &request.body)?).await?;
    api.read(|cluster| {
        let secret = cluster.secrets.get(&name);
        let secret = secret.ok_or_else(|| ApiError::not_found("secret", &name))?;
        Ok(json_response(cluster.index, view(cluster, &name, secret)))
    })
}

/// Returns the command that stores a value.
pub(crate) fn put_command(api: &Api, name: &Name, value: &[u8]) -> ApiResult<Command> {
    let unsealed = |error| {
        tracing::error!(error = chain(&error), "cannot encrypt a secret");
        ApiError::unavailable("the leader cannot encrypt secrets: see its log")
    };
    let sealer = api.daemon.certificates.files.sealer().map_err(unsealed)?.ok_or_else(|| {
        ApiError::unavailable("the leader cannot encrypt secrets yet: it does not have the CA key")
    })?;
    let sealed = sealer.seal(name, value).map_err(unsealed)?;
    Ok(Command::PutSecret { name: name.clone(), sealed, key: sealer.id })
}

/// Returns the value of a secret.
pub(crate) fn open(api: &Api, name: &Name) -> ApiResult<Vec<u8>> {
    let sealed = api.read(|cluster| cluster.secrets.get(name).map(|it| it.sealed.clone()));
    let sealed = sealed.ok_or_else(|| ApiError::not_found("secret", name))?;
    let sealer = api.daemon.certificates.files.sealer().ok().flatten();
    let value = sealer.and_then(|sealer| sealer.open(name, &sealed));
    value.ok_or_else(|| ApiError::unavailable("the leader cannot decrypt the secret"))
}

/// Lists the variables and files in which the secret of an application differs from new content.
///
/// The pointers begin with `/variables/` or `/files/`. In place of the values, `before` is `old` and `after` is `new`.
#[utoipa::path(post, path = "/v1/secrets/{name}/diff", operation_id = "diff_secret", tag = "secrets",
    request_body(content = String, description = "The new value of the secret", content_type = "application/octet-stream"),
    responses((status = 200, description = "The differences", body = [FieldChange])))]
pub(crate) async fn diff(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let name: Name = name.parse()?;
    let stored = open(&api, &name)?;
    // The message of the parser could contain a part of the secret.
    let parse = |what: &str, bytes: &[u8]| {
        serde_json::from_slice::<PrivateValues>(bytes).map_err(|_| {
            ApiError::new(Code::BadRequest, format!("{what} is not the secret of an application"))
                .hint("compare `spec.app.secret` with `secret.value` of `POST /v1/apply/prepare`")
        })
    };
    let (old, new) = (parse(&format!("`{name}`"), &stored)?, parse("the body", &request.body)?);
    let variables = differences("variables", &old.variables, &new.variables);
    Ok(api.json([variables, differences("files", &old.files, &new.files)].concat()))
}

fn differences<T: PartialEq>(
    kind: &str,
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> Vec<FieldChange> {
    let change = |name: &String| FieldChange {
        pointer: format!("/{kind}/{}", name.replace('~', "~0").replace('/', "~1")),
        before: old.get(name).map(|_| "old".into()),
        after: new.get(name).map(|_| "new".into()),
    };
    differing(old, new).map(change).collect()
}

/// Returns the keys that have different values in two maps, or a value in only one.
pub(crate) fn differing<'m, T: PartialEq>(
    old: &'m BTreeMap<String, T>,
    new: &'m BTreeMap<String, T>,
) -> impl Iterator<Item = &'m String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    names.into_iter().filter(|name| old.get(*name) != new.get(*name))
}

/// Removes a secret that no grain uses.
#[utoipa::path(delete, path = "/v1/secrets/{name}", operation_id = "delete_secret", tag = "secrets",
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn delete(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    let name: Name = name.parse()?;
    api.propose_and_confirm(&request, Command::DeleteSecret { name }).await
}
