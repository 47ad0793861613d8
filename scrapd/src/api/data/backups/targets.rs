//! `/v1/targets`: storage for backups outside of the cluster.

use scrap_decide::state::cluster::Cluster;
use scrap_schema::api::TargetView;
use scrap_schema::command::{BackupCommand, Command};
use scrap_schema::id::Name;
use scrap_schema::kind::Targets;
use scrap_schema::manifest::ManifestKind;

use crate::api::request::error::ApiResult;
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::Api;
use crate::api::settings::kinds::{Resource, show};
use crate::api::view::{self, ViewInput};

impl Resource for Targets {
    const TAG: &str = "backups";
    const REMOVAL: &str = "Removes a backup target that no policy uses. The backups on it stay.";

    fn view(input: &ViewInput<'_>, name: &Name) -> Option<(u64, Self::View)> {
        let state = input.cluster.targets.get(name)?;
        Some((state.modified, view::target(input, name, state)))
    }

    fn names(cluster: &Cluster) -> Vec<&Name> {
        cluster.targets.keys().collect()
    }

    fn put(name: Name, if_index: Option<u64>, kind: ManifestKind) -> Option<Command> {
        let ManifestKind::Target(spec) = kind else { return None };
        Some(BackupCommand::PutTarget { name, if_index, spec }.into())
    }

    fn delete(name: Name, if_index: Option<u64>) -> Command {
        BackupCommand::DeleteTarget { name, if_index }.into()
    }
}

/// Requests that all locks of a restic repository are removed. The caller confirms that their programs have ended.
#[utoipa::path(post, path = "/v1/targets/{name}/unlock", operation_id = "unlock_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target, which is busy until the locks are removed", body = TargetView)))]
pub(crate) async fn unlock(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    act(&api, &name, &request, |target| BackupCommand::Unlock { target }).await
}

/// Requests that all data on a target, or on its disk that is plugged in, is compared with its checksums.
#[utoipa::path(post, path = "/v1/targets/{name}/verify", operation_id = "verify_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target, which is busy until `verifications` has the result", body = TargetView)))]
pub(crate) async fn verify(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    act(&api, &name, &request, |target| BackupCommand::Verify { target }).await
}

/// Creates the repository of a target again, for example on a new disk. An existing repository stays as it is.
#[utoipa::path(post, path = "/v1/targets/{name}/init", operation_id = "init_target", tag = "backups",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 200, description = "The target, which is busy until it has new backups", body = TargetView)))]
pub(crate) async fn init(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    act(&api, &name, &request, |target| BackupCommand::Initialize { target }).await
}

/// Commits the command of a request without a body, and returns its target.
async fn act(
    api: &Api,
    name: &str,
    request: &ApiRequest,
    command: impl FnOnce(Name) -> BackupCommand,
) -> ApiResult {
    request.expect_no_input()?;
    let name: Name = name.parse()?;
    api.propose(request, command(name.clone()).into()).await?;
    show::<Targets>(api, &name)
}
