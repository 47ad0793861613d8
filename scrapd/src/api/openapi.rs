//! Completes the OpenAPI document. `utoipa` generates the description of each endpoint from its handler. This module
//! adds everything that applies to all endpoints.

use scrap_schema::access::Role;
use scrap_schema::api::{
    DryRun, GrainView, HEADER_AGE, HEADER_IDEMPOTENCY_KEY, HEADER_INDEX, NodeView, OperationView,
};
use scrap_schema::for_each_kind;
use scrap_schema::kind::Kind;
use scrap_schema::problem::Problem;
use scrap_schema::strict::{KEY_NAMES, KeyName};
use utoipa::openapi::extensions::Extensions;
use utoipa::openapi::path::{HttpMethod, Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::AnyOfBuilder;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    Components, Content, ContentBuilder, Header, InfoBuilder, KnownFormat, ObjectBuilder, OpenApi,
    PathItem, Paths, Ref, RefOr, Required, Response as Described, ResponseBuilder, Schema,
    SchemaFormat, Type,
};
use utoipa::{PartialSchema, ToSchema};

use super::access::authorization::RequiredRole;
use super::request::error::PROBLEM_JSON;

/// The responses of an endpoint that starts an operation and has a dry run.
#[derive(utoipa::IntoResponses)]
#[expect(dead_code, reason = "only its description is used")]
pub(super) enum PlannedOrStarted {
    #[response(
        status = 200,
        description = "What would happen (`dryRun`), or the operation if it has ended in time (`wait`)"
    )]
    Done(PlanOrOperation),
    #[response(status = 202, description = "The operation")]
    Started(OperationView),
}

/// The plan of a dry run, or the operation that was started.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
#[expect(dead_code, clippy::large_enum_variant, reason = "only its schema is used")]
pub(super) enum PlanOrOperation {
    Plan(DryRun),
    Operation(OperationView),
}

/// The plan of a dry run, or the node after the change.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
#[expect(dead_code, clippy::large_enum_variant, reason = "only its schema is used")]
pub(super) enum NodeOrPlan {
    Node(NodeView),
    Plan(DryRun),
}

/// The plan of a dry run, or the grain in the trash.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
#[expect(dead_code, clippy::large_enum_variant, reason = "only its schema is used")]
pub(super) enum GrainOrPlan {
    Grain(GrainView),
    Plan(DryRun),
}

/// Content type of bodies without a structure.
const BYTES: &str = "application/octet-stream";
/// Paths of objects, each with the name and the description of its parameter. The handlers of these paths, and of those
/// below them, do not declare it.
const OBJECT_PATHS: [(&str, &str, &str); 9] = [
    ("/v1/backups/{id}", "id", "Id of the backup"),
    ("/v1/grains/{name}", "name", "Name or id"),
    ("/v1/nodes/{name}", "name", "Its name"),
    ("/v1/operations/{id}", "id", "Its id"),
    ("/v1/orphans/{id}", "id", "`<grain id>.<epoch>@<node>`"),
    ("/v1/secrets/{name}", "name", "Its name"),
    ("/v1/templates/{name}", "name", "Name or id"),
    ("/v1/tokens/{name}", "name", "Its name"),
    ("/v1/volumes/{name}", "name", "Name or id"),
];
/// Responses with the view of a kind or with one of these schemas have an ETag.
const TAGGED: [&str; 3] = ["GrainOrPlan", "NodeOrPlan", "TemplateView"];
/// These return a secret. A node without a leader does not know whether the caller's token has been revoked.
const NEVER_STALE: [&str; 2] = ["/v1/invitation", "/v1/recovery-key"];
/// Description of the header `x-request-id`.
const REQUEST_ID: &str = "Id of the request, which log lines also contain";
/// Name of the security scheme of all endpoints that need a role.
const TOKEN_SCHEME: &str = "token";
/// Schemas of operations. Responses with them have a header `Location`.
const LOCATED: [&str; 2] = ["OperationView", "PlanOrOperation"];

/// Adds what applies to all endpoints: problems, request ids, waiting, preconditions, idempotency keys and stale reads.
/// `led` describes the endpoints that the leader handles.
pub(super) fn complete(mut document: OpenApi, led: &OpenApi) -> OpenApi {
    document.info = InfoBuilder::new()
        .title("SCRAP")
        .version("v1")
        .description(Some(
            "The HTTP API of every node of a SCRAP cluster. Unknown fields and query parameters of requests are \
             refused; unknown fields of responses must be ignored.",
        ))
        .build();
    let components = document.components.get_or_insert_with(Components::new);
    let mut schemas = vec![(Problem::name().into_owned(), Problem::schema())];
    Problem::schemas(&mut schemas);
    // `utoipa` does not collect the schemas of `PlannedOrStarted`.
    schemas.push((PlanOrOperation::name().into_owned(), PlanOrOperation::schema()));
    components.schemas.extend(schemas);
    components.add_security_scheme(TOKEN_SCHEME, token_scheme());
    add_manifest_names(components);
    for (path, item) in &mut document.paths.paths {
        let is_led = led.paths.paths.contains_key(path);
        let methods = [
            (HttpMethod::Get, item.get.as_mut()),
            (HttpMethod::Post, item.post.as_mut()),
            (HttpMethod::Put, item.put.as_mut()),
            (HttpMethod::Patch, item.patch.as_mut()),
            (HttpMethod::Delete, item.delete.as_mut()),
        ];
        for (method, operation) in methods {
            if let Some(operation) = operation {
                complete_operation(path, &method, is_led, operation);
            }
        }
    }
    document
}

fn token_scheme() -> SecurityScheme {
    let text = "A token of the cluster, which begins with `scrap_`. Users of a node need none on its \
                Unix socket.";
    let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(text));
    SecurityScheme::Http(scheme.build())
}

/// Adds the name in manifests to the description of each field that has another name there.
fn add_manifest_names(components: &mut Components) {
    for KeyName { owner, stored, manifest, .. } in KEY_NAMES {
        let Some(RefOr::T(Schema::Object(object))) = components.schemas.get_mut(owner) else {
            continue;
        };
        let text = format!(" Manifests call it `{manifest}`; requests can use either name.");
        match object.properties.get_mut(stored) {
            Some(RefOr::Ref(field)) => field.description.push_str(&text),
            Some(RefOr::T(Schema::Object(field))) => {
                field.description.get_or_insert_default().push_str(&text);
            }
            Some(RefOr::T(_)) | None => (),
        }
    }
}

/// Adds the required role to each operation, and the token of a client that has this role.
pub(super) fn add_required_role(paths: &mut Paths, needed: RequiredRole) {
    let role_name = needed.role().map_or("nothing", Role::word);
    for item in paths.paths.values_mut() {
        let PathItem { get, post, put, patch, delete, .. } = item;
        for operation in [get, post, put, patch, delete].into_iter().flatten() {
            // `someGrains` states whether the endpoint accepts tokens that are limited to some grains. One extension
            // contains both values, because the order of several extensions is random.
            let some_grains = matches!(needed, RequiredRole::Grain(_) | RequiredRole::Some(_));
            let access = serde_json::json!({"role": role_name, "someGrains": some_grains});
            let extension = Extensions::from_iter([("x-scrap-takes", access)]);
            operation.extensions.get_or_insert_default().merge(extension);
            if needed.role().is_some() {
                let token = SecurityRequirement::new(TOKEN_SCHEME, Vec::<String>::new());
                operation.security = Some(vec![token]);
            }
        }
    }
}

/// Adds the common parameters, headers and responses to one operation. `is_led` states whether the leader handles it.
fn complete_operation(path: &str, method: &HttpMethod, is_led: bool, operation: &mut Operation) {
    let parameters = operation.parameters.get_or_insert_default();
    if let Some((_, name, text)) = OBJECT_PATHS.iter().find(|(start, ..)| path.starts_with(start)) {
        parameters.insert(0, parameter(name, ParameterIn::Path, Type::String, text));
    }
    if *method == HttpMethod::Get && is_led {
        let text = match NEVER_STALE.contains(&path) {
            true => "Rejected, because only the leader may return a secret",
            false => {
                "Return the state of the node that receives the request, without asking the leader"
            }
        };
        parameters.push(query("stale", Type::Boolean, text));
    }
    if *method == HttpMethod::Post {
        let text = "Repeated requests with the same key have only one effect; kept for 24 hours";
        parameters.push(header(HEADER_IDEMPOTENCY_KEY, text));
    }
    let changes_existing =
        matches!(method, HttpMethod::Put | HttpMethod::Patch | HttpMethod::Delete);
    let without_etag = [
        "/v1/operations",
        "/v1/orphans",
        "/v1/tokens",
        "/v1/secrets",
        "/v1/recovery-key",
        "/v1/grains/{name}/snapshots",
    ];
    if changes_existing && !without_etag.iter().any(|prefix| path.starts_with(prefix)) {
        let mut text =
            "The ETag of the last read; 428 without it, 412 if it has changed".to_owned();
        if *method == HttpMethod::Put {
            text.push_str(". Not needed if the body contains the modify index");
        }
        parameters.push(header("if-match", &text));
        parameters.push(query("force", Type::Boolean, "Change any version of the object"));
    }
    if operation.responses.responses.contains_key("202") {
        let text = "Maximum time to wait until the operation ends: `30s`";
        if !parameters.iter().any(|it| matches!(it, RefOr::T(it) if it.name == "wait")) {
            parameters.push(query("wait", Type::String, text));
        }
        parameters.push(header("prefer", "`wait=30`: the same in seconds (RFC 7240)"));
    }
    if *method == HttpMethod::Put {
        accept_returned_object(operation);
    }
    if let Some(RefOr::T(body)) = &mut operation.request_body {
        describe_bytes(body.content.get_mut(BYTES));
    }
    add_completed_response(operation);
    for (status, response) in &mut operation.responses.responses {
        let RefOr::T(response) = response else { continue };
        describe_bytes(response.content.get_mut(BYTES));
        add_response_headers(method, status, is_led, response);
    }
    operation.responses.responses.insert("default".to_owned(), RefOr::T(problem_response()));
}

/// Adds the schema of the response to that of the request, because `PUT` accepts the body that `GET` has returned.
fn accept_returned_object(operation: &mut Operation) {
    let Some(RefOr::T(response)) = operation.responses.responses.get("200") else { return };
    let Some(RefOr::T(returned)) = response.content.get("application/json") else { return };
    let Some(object) = returned.schema.clone() else { return };
    let Some(RefOr::T(body)) = &mut operation.request_body else { return };
    for content in body.content.values_mut() {
        let RefOr::T(content) = content else { continue };
        // Other schemas are those of bytes.
        if let Some(RefOr::Ref(manifest)) = &content.schema {
            let either = AnyOfBuilder::new().item(manifest.clone()).item(object.clone());
            content.schema = Some(either.into());
        }
    }
}

/// Replaces the schema of bytes by the one that generators of clients expect.
fn describe_bytes(content: Option<&mut RefOr<Content>>) {
    if let Some(RefOr::T(content)) = content {
        let binary = SchemaFormat::KnownFormat(KnownFormat::Binary);
        let bytes = ObjectBuilder::new().schema_type(Type::String).format(Some(binary));
        content.schema = Some(bytes.into());
    }
}

/// Adds a response 200 to operations that return 202. It has the same body, and is sent if the operation ends within
/// `wait`.
fn add_completed_response(operation: &mut Operation) {
    let responses = &mut operation.responses.responses;
    let Some(RefOr::T(accepted)) = responses.get("202") else { return };
    let completed = ResponseBuilder::from(accepted.clone())
        .description("The operation, if it has ended in time (`wait`)")
        .build();
    responses.entry("200".to_owned()).or_insert(RefOr::T(completed));
}

/// Returns whether the body has one of these schemas.
fn has_schema(response: &Described, names: &[&str]) -> bool {
    response.content.values().any(|content| {
        let RefOr::T(content) = content else { return false };
        let Some(RefOr::Ref(found)) = &content.schema else { return false };
        names.iter().any(|name| *found == Ref::from_schema_name(*name))
    })
}

fn add_header(response: &mut Described, name: &str, of: Type, text: &str) {
    let mut header = Header::new(ObjectBuilder::new().schema_type(of).build());
    header.description = Some(text.to_owned());
    response.headers.insert(name.to_owned(), RefOr::T(header));
}

fn add_response_headers(method: &HttpMethod, status: &str, is_led: bool, response: &mut Described) {
    let is_view = for_each_kind!(|K| has_schema(response, &[&<K as Kind>::View::name()]));
    let tagged = status == "200" && (is_view.contains(&true) || has_schema(response, &TAGGED));
    // The path of a GET request for an operation already is its address.
    let located = *method != HttpMethod::Get && has_schema(response, &LOCATED);
    let mut add = |name: &str, of: Type, text: &str| add_header(response, name, of, text);
    add("x-request-id", Type::String, REQUEST_ID);
    if is_led {
        add(HEADER_INDEX, Type::Integer, "Log index of the returned state");
        add(
            HEADER_AGE,
            Type::Integer,
            "With `stale`: milliseconds since the node was last up to date",
        );
        add(
            "x-scrap-served-by",
            Type::String,
            "The node that handled the request, if it was forwarded",
        );
    }
    if tagged {
        add("etag", Type::String, "Modify index in quotes, for If-Match");
    }
    if located {
        add("location", Type::String, "Address of the operation");
    }
    if status == "201" {
        add("location", Type::String, "Address of the new object");
    }
    if status == "202" {
        add("retry-after", Type::Integer, "Seconds until the client should retry");
    }
}

/// Returns the response of every endpoint to a request that fails.
fn problem_response() -> Described {
    let content = ContentBuilder::new()
        .schema(Some(RefOr::<Schema>::Ref(Ref::from_schema_name("Problem"))))
        .build();
    let mut problem = ResponseBuilder::new()
        .description("The problem (RFC 9457): `code` for programs, `detail` and `hint` for people")
        .content(PROBLEM_JSON, content)
        .build();
    add_header(&mut problem, "x-request-id", Type::String, REQUEST_ID);
    let text = "Seconds until the client should retry, if a retry can help";
    add_header(&mut problem, "retry-after", Type::Integer, text);
    problem
}

fn query(name: &str, of: Type, text: &str) -> RefOr<Parameter> {
    parameter(name, ParameterIn::Query, of, text)
}

fn header(name: &str, text: &str) -> RefOr<Parameter> {
    parameter(name, ParameterIn::Header, Type::String, text)
}

fn parameter(name: &str, place: ParameterIn, of: Type, text: &str) -> RefOr<Parameter> {
    let required = if place == ParameterIn::Path { Required::True } else { Required::False };
    let parameter = ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(required)
        .description(Some(text))
        .schema(Some(ObjectBuilder::new().schema_type(of).build()))
        .build();
    RefOr::T(parameter)
}
