//! `list`, `get`, `put` and `delete` for every kind whose objects consist of a name and a spec.

use axum::routing;
use scrap_decide::state::cluster::Cluster;
use scrap_schema::access::Role;
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::kind::Kind;
use scrap_schema::manifest::ManifestKind;
use scrap_schema::manifest::schema::add_schema;
use scrap_schema::problem::FieldError;
use utoipa::openapi::path::{HttpMethod, OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::{
    Array, Content, Paths, Ref, RefOr, Required, Response, ResponseBuilder, Schema,
};
use utoipa::{PartialSchema, ToSchema};
use utoipa_axum::router::UtoipaMethodRouter;

use crate::api::access::principal::Principal;
use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::Api;
use crate::api::view::ViewInput;
use crate::api::workloads::manifests::{ManifestSchema, reject_ignored_metadata, wrong_kind};

const JSON: &str = "application/json";

/// A kind in the API. The defaults suit the kinds that the cluster only stores.
pub(crate) trait Resource: Kind {
    /// The tag of its endpoints in the OpenAPI document.
    const TAG: &str = Self::NOUN.plural;
    /// What `DELETE` does, in sentences.
    const REMOVAL: &str;

    /// Returns the view of an object, with the log index of its last change.
    fn view(input: &ViewInput<'_>, name: &Name) -> Option<(u64, Self::View)>;

    /// Removes from a view what only admins may read.
    fn redact(_view: &mut Self::View) {}

    /// Returns the names of all objects, in order.
    fn names(cluster: &Cluster) -> Vec<&Name> {
        let keys = cluster.objects.keys();
        keys.filter(|(kind, _)| kind == Self::NAME).map(|(_, name)| name).collect()
    }

    /// Returns the command that creates or changes an object. `None`: the manifest has another kind.
    fn put(name: Name, if_index: Option<u64>, kind: ManifestKind) -> Option<Command> {
        let ManifestKind::Object(object) = kind else { return None };
        Some(Command::PutObject { name, if_index, object })
    }

    /// Returns the command that removes an object.
    fn delete(name: Name, if_index: Option<u64>) -> Command {
        Command::DeleteObject { kind: Self::NAME.to_owned(), name, if_index }
    }
}

fn view_for<K: Resource>(
    client: &Principal,
    input: &ViewInput<'_>,
    name: &Name,
) -> Option<(u64, K::View)> {
    let (index, mut view) = K::view(input, name)?;
    if client.role != Some(Role::Admin) {
        K::redact(&mut view);
    }
    Some((index, view))
}

async fn list<K: Resource>(api: Api, client: Principal, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let names = K::names(input.cluster).into_iter();
        Ok(names
            .filter_map(|name| Some(view_for::<K>(&client, input, name)?.1))
            .collect::<Vec<_>>())
    })
}

async fn get<K: Resource>(
    api: Api,
    Named(name): Named,
    client: Principal,
    head: Head,
) -> ApiResult {
    head.query(&["stale"])?;
    let name: Name = name.parse()?;
    api.respond_with_etag(|input| {
        view_for::<K>(&client, input, &name).ok_or_else(|| ApiError::not_found(K::NOUN.word, &name))
    })
}

/// Returns the response with an object, for a client that may change it.
pub(crate) fn show<K: Resource>(api: &Api, name: &Name) -> ApiResult {
    api.respond_with_etag(|input| {
        K::view(input, name).ok_or_else(|| ApiError::not_found(K::NOUN.word, name))
    })
}

async fn put<K: Resource>(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&["force"])?;
    let (manifest, version) = request.returned_manifest()?;
    let wrong = wrong_kind(&manifest.kind, K::NAME);
    if manifest.kind.name() != K::NAME {
        return Err(wrong);
    }
    reject_ignored_metadata(&manifest)?;
    let (name, written): (Name, _) = (name.parse()?, manifest.metadata.name);
    if written != name {
        let detail = format!("{} `{name}` cannot be renamed to `{written}`", K::NOUN.word);
        return Err(bad_manifest(vec![FieldError::new("/metadata/name", detail)]));
    }
    let exists = api.read(|cluster| K::names(cluster).contains(&&name));
    // Index 0 makes the command fail if another client creates the object first.
    let if_index = if exists { request.version_match(&query, version)? } else { Some(0) };
    api.propose(&request, K::put(written, if_index, manifest.kind).ok_or(wrong)?).await?;
    show::<K>(&api, &name)
}

async fn delete<K: Resource>(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&["force"])?;
    request.expect_no_body()?;
    let name: Name = name.parse()?;
    show::<K>(&api, &name)?;
    let if_index = request.if_match(&query)?;
    api.propose_and_confirm(&request, K::delete(name, if_index)).await
}

/// Returns the endpoints of a kind with their descriptions: the list, one object, and its changes.
pub(crate) fn routes<K: Resource>() -> [UtoipaMethodRouter<Api>; 3] {
    let (word, plural, title) = (K::NOUN.word, K::NOUN.plural, K::TITLE);
    let view = || Ref::from_schema_name(K::View::name());
    let ok = |text: String, schema: RefOr<Schema>| {
        ResponseBuilder::new().description(text).content(JSON, Content::new(Some(schema)))
    };
    let operation = |id: String, summary: String| {
        OperationBuilder::new().tag(K::TAG).operation_id(Some(id)).summary(Some(summary))
    };
    let of_one = |verb: &str, summary: String| {
        let name = ParameterBuilder::new().name("name").description(Some("Its name"));
        let name = name.required(Required::True).schema(Some(String::schema()));
        operation(format!("{verb}_{word}"), summary).parameter(name.parameter_in(ParameterIn::Path))
    };
    let manifest = || Content::new(Some(Ref::from_schema_name(ManifestSchema::<K>::name())));
    let body = RequestBodyBuilder::new().required(Some(Required::True));
    let body = body.content(JSON, manifest()).content("application/yaml", manifest());

    let summary = format!("Lists all {}{plural} by name.", title.trim_end_matches(word));
    let views = ok(format!("{} by name", capitalized(plural)), Array::new(view()).into());
    let listing = operation(format!("list_{plural}"), summary).response("200", views);
    let found = ok(format!("The {word}; its ETag is its modify index"), view().into());
    let reading = of_one("get", format!("Returns a {title}.")).response("200", found);
    let changed = ok(format!("The {word} after the change"), view().into());
    let writing = of_one("put", format!("Creates or changes a {title}.")).response("200", changed);
    let removal = of_one("delete", K::REMOVAL.to_owned());

    let (mut all, mut one, mut changes) = (Paths::new(), Paths::new(), Paths::new());
    let (path, mut schemas) = (format!("/v1/{plural}/{{name}}"), Vec::new());
    all.add_path_operation(format!("/v1/{plural}"), vec![HttpMethod::Get], listing);
    one.add_path_operation(&path, vec![HttpMethod::Get], reading);
    changes.add_path_operation(
        &path,
        vec![HttpMethod::Put],
        writing.request_body(Some(body.build())),
    );
    changes.add_path_operation(
        &path,
        vec![HttpMethod::Delete],
        removal.response("204", Response::new("It was removed")),
    );
    add_schema::<K::View>(&mut schemas);
    add_schema::<ManifestSchema<K>>(&mut schemas);
    [
        (schemas, all, routing::get(list::<K>)),
        (Vec::new(), one, routing::get(get::<K>)),
        (Vec::new(), changes, routing::put(put::<K>).delete(delete::<K>)),
    ]
}

/// Returns a word with a capital letter.
pub(crate) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}
