//! `/v1/notifiers`: channels for messages about the cluster.

use std::time::Duration;

use axum::Json;
use axum::response::IntoResponse as _;
use scrap_schema::api::MetadataView;
use scrap_schema::id::Name;
use scrap_schema::kind::{Kind as _, NotifierTest, NotifierView, Notifiers};
use scrap_schema::manifest::API_VERSION;

use super::kinds::Resource;
use crate::api::cluster::nodes::find_node_id;
use crate::api::request::error::ApiError;
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_node};
use crate::api::view::ViewInput;

/// How long a test waits for the changes that its client has seen.
const CATCH_UP: Duration = Duration::from_secs(3);

impl Resource for Notifiers {
    const REMOVAL: &str =
        "Removes a notifier with the messages that it has not delivered. Its secret stays.";

    fn view(input: &ViewInput<'_>, name: &Name) -> Option<(u64, Self::View)> {
        let modified = input.cluster.object(Self::NAME, name)?.modified;
        let (spec, record) = input.cluster.notifier(name)?;
        let (api_version, kind) = (API_VERSION.to_owned(), Self::NAME.to_owned());
        let metadata = MetadataView::plain(name, modified);
        Some((modified, NotifierView { api_version, kind, metadata, spec, status: record.status }))
    }

    /// Some services expect their token in the body. The replacement is not JSON, so it cannot be applied by mistake.
    fn redact(view: &mut NotifierView) {
        view.spec.body = view.spec.body.as_ref().map(|_| "(hidden)".to_owned());
    }
}

/// Sends a test message from one node. Every voter can have to send messages.
#[utoipa::path(post, path = "/v1/notifiers/{name}/test", operation_id = "test_notifier", tag = "notifiers",
    params(("name" = String, Path, description = "Its name"),
        ("node" = Option<String>, Query, description = "The voter that sends it. The default is the node that receives the request"),
        ("index" = Option<u64>, Query, description = "The node first waits for this log index, such as that of a change of the notifier")),
    responses((status = 200, description = "Whether the service has accepted it", body = NotifierTest)))]
pub(crate) async fn test(api: Api, Named(name): Named, request: ApiRequest) -> RoutedResult {
    request.expect_no_body()?;
    let query = request.query(&["node", "index"])?;
    if let Some(node) = query.text("node") {
        route_to_node(&api, find_node_id(&api, node)?, request.to_request()).await?;
    }
    let name: Name = name.parse()?;
    let index = query.number("index")?.unwrap_or_default();
    if !api.daemon.consensus.wait_applied(index, CATCH_UP).await {
        let detail = format!("node {} is not up to date", api.node_name());
        return Err(ApiError::unavailable(detail).into());
    }
    let result = api.daemon.notifier().test(&name).await;
    let error = result.ok_or_else(|| ApiError::not_found("notifier", &name))?.err();
    Ok(Json(NotifierTest { node: api.node_name(), error }).into_response())
}
