//! `/v1/cluster/git`: the result of the last commit of the branch that the cluster follows.

use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_schema::api::GitReport;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::Name;
use scrap_schema::kind::{ObjectSpec, ObjectStatus};
use scrap_schema::unit::Span;

use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head};
use crate::api::request::state::Api;

/// The name of the object that stores the report.
const NAME: &str = "git";
/// Minimum time between two log entries for an unchanged report.
const HEARTBEAT: Span = Span::from_secs(600);

/// Returns the last report about the git branch.
#[utoipa::path(get, path = "/v1/cluster/git", operation_id = "get_git_report", tag = "cluster",
    responses((status = 200, description = "The report, or an empty one", body = GitReport)))]
pub(crate) async fn get(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    Ok(api.json(api.read(Cluster::git_report).0))
}

/// Reports the result of a commit. The cluster is degraded if no further report arrives within an hour.
#[utoipa::path(put, path = "/v1/cluster/git", operation_id = "put_git_report", tag = "cluster", request_body = GitReport,
    responses((status = 200, description = "The report", body = GitReport)))]
pub(crate) async fn put(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let report: GitReport = request.json()?;
    if ![40, 64].contains(&report.commit.len())
        || report.commit.contains(|it: char| !it.is_ascii_hexdigit())
    {
        return Err(ApiError::invalid("/commit", "expected the full id of a commit"));
    }
    api.ensure_linearizable().await?;
    let (kind, name, now) = (GitReport::KIND.to_owned(), NAME.parse::<Name>()?, clock::wall());
    let (before, at) = api.read(Cluster::git_report);
    if before != report {
        let object = ObjectSpec { kind: kind.clone(), spec: serde_json::json!(report) };
        api.propose(&request, Command::PutObject { name: name.clone(), if_index: None, object })
            .await?;
    }
    if at.is_none_or(|at| now.since(at) > HEARTBEAT) {
        let (after, status) = (api.read(|cluster| cluster.index), ObjectStatus::new(&now));
        let command = Command::SetObjectStatus { kind, name, after, status };
        // The leader's own proposal stays out of the audit log. If it fails, the next report repeats it.
        drop(api.daemon.consensus.decide(Proposal::own(now, command)).await);
    }
    Ok(api.json(report))
}

/// Removes the report, with its reasons in the status. No grain is changed.
#[utoipa::path(delete, path = "/v1/cluster/git", operation_id = "delete_git_report", tag = "cluster",
    responses((status = 200, description = "The removed report, or an empty one", body = GitReport)))]
pub(crate) async fn delete(api: Api, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    api.ensure_linearizable().await?;
    let (report, _) = api.read(Cluster::git_report);
    if !report.commit.is_empty() {
        let (kind, name) = (GitReport::KIND.to_owned(), NAME.parse()?);
        api.propose(&request, Command::DeleteObject { kind, name, if_index: None }).await?;
    }
    Ok(api.json(report))
}
