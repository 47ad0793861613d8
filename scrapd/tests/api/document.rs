//! Checks that the OpenAPI document is complete and matches the server.

use std::collections::BTreeSet;

use super::lab::Lab;

/// The operations that clients rely on.
#[rustfmt::skip]
const CONTRACT: &[(&str, &str)] = &[
    ("GET", "/livez"), ("GET", "/metrics"), ("GET", "/readyz"), ("GET", "/v1"),
    ("GET", "/v1/cluster"), ("GET", "/v1/cluster/hash"), ("GET", "/v1/cluster/quorum"), ("GET", "/v1/openapi.json"),
    ("GET", "/v1/forecast"), ("GET", "/v1/rebalance"), ("GET", "/v1/availability"), ("GET", "/v1/grains/{name}/availability"),
    ("POST", "/v1/cluster/disarm"), ("POST", "/v1/cluster/arm"), ("POST", "/v1/cluster/timing"),
    ("GET", "/v1/catalogue"), ("POST", "/v1/catalogue/project"),
    ("GET", "/v1/cluster/git"), ("PUT", "/v1/cluster/git"), ("DELETE", "/v1/cluster/git"),
    ("GET", "/v1/routes"), ("GET", "/v1/integrations/traefik"), ("GET", "/v1/grains/{name}/tunnel"),
    ("GET", "/v1/grains"), ("POST", "/v1/grains"),
    ("GET", "/v1/grains/{name}"), ("PUT", "/v1/grains/{name}"), ("PATCH", "/v1/grains/{name}"), ("DELETE", "/v1/grains/{name}"),
    ("POST", "/v1/grains/{name}/undelete"), ("POST", "/v1/grains/{name}/rename"),
    ("POST", "/v1/grains/{name}/start"), ("POST", "/v1/grains/{name}/stop"), ("POST", "/v1/grains/{name}/restart"),
    ("POST", "/v1/grains/{name}/maintenance"),
    ("POST", "/v1/grains/{name}/migrate"), ("POST", "/v1/grains/{name}/failover"),
    ("GET", "/v1/grains/{name}/snapshots"), ("POST", "/v1/grains/{name}/snapshots"),
    ("DELETE", "/v1/grains/{name}/snapshots/{id}"),
    ("GET", "/v1/grains/{name}/files"), ("GET", "/v1/grains/{name}/download"),
    ("POST", "/v1/grains/{name}/upload"), ("GET", "/v1/grains/{name}/image"),
    ("GET", "/v1/grains/{name}/tree"), ("POST", "/v1/grains/{name}/tree"), ("DELETE", "/v1/grains/{name}/tree"),
    ("POST", "/v1/grains/{name}/restore"), ("POST", "/v1/grains/{name}/clone"),
    ("GET", "/v1/grains/{name}/placement"), ("POST", "/v1/place"), ("POST", "/v1/apply/prepare"),
    ("GET", "/v1/grains/{name}/logs"), ("GET", "/v1/grains/{name}/services"), ("POST", "/v1/grains/{name}/exec"), ("POST", "/v1/grains/{name}/console"),
    ("POST", "/v1/grains/{name}/forward"), ("POST", "/v1/grains/{name}/services/restart"),
    ("POST", "/v1/grains/{name}/services/stop"), ("POST", "/v1/grains/{name}/services/start"),
    ("POST", "/v1/images"), ("POST", "/v1/images/pull"), ("POST", "/v1/images/prune"), ("GET", "/v1/grains/{name}/updates"),
    ("GET", "/v1/session"), ("POST", "/v1/session"), ("DELETE", "/v1/session"), ("POST", "/v1/session/links"),
    ("POST", "/v1/session/challenges"), ("POST", "/v1/session/passkeys"),
    ("GET", "/v1/grains/{name}/source"), ("PUT", "/v1/grains/{name}/source"), ("POST", "/v1/grains/{name}/source"),
    ("POST", "/v1/grains/{name}/merge"),
    ("GET", "/v1/grains/{name}/usage"), ("GET", "/v1/nodes/{name}/usage"),
    ("GET", "/v1/notifiers"), ("GET", "/v1/notifiers/{name}"), ("PUT", "/v1/notifiers/{name}"), ("DELETE", "/v1/notifiers/{name}"),
    ("POST", "/v1/notifiers/{name}/test"),
    ("GET", "/v1/login"), ("POST", "/v1/login"), ("POST", "/v1/login/token"), ("DELETE", "/v1/login/{name}"),
    ("GET", "/v1/volumes"), ("POST", "/v1/volumes"), ("GET", "/v1/volumes/{name}"), ("PUT", "/v1/volumes/{name}"),
    ("DELETE", "/v1/volumes/{name}"), ("POST", "/v1/volumes/{name}/release"),
    ("GET", "/v1/networks"), ("GET", "/v1/networks/{name}"), ("PUT", "/v1/networks/{name}"), ("DELETE", "/v1/networks/{name}"),
    ("GET", "/v1/templates"), ("POST", "/v1/templates"), ("GET", "/v1/templates/{name}"), ("DELETE", "/v1/templates/{name}"),
    ("GET", "/v1/nodes"), ("POST", "/v1/nodes"),
    ("GET", "/v1/nodes/{name}"), ("PUT", "/v1/nodes/{name}"), ("DELETE", "/v1/nodes/{name}"), ("GET", "/v1/nodes/{name}/logs"),
    ("GET", "/v1/nodes/{name}/checks"),
    ("POST", "/v1/nodes/{name}/drain"), ("POST", "/v1/nodes/{name}/undrain"),
    ("POST", "/v1/nodes/{name}/rename"),
    ("POST", "/v1/nodes/{name}/cordon"), ("POST", "/v1/nodes/{name}/uncordon"),
    ("POST", "/v1/nodes/{name}/confirm-off"), ("POST", "/v1/nodes/{name}/fence-test"),
    ("POST", "/v1/nodes/{name}/power"), ("POST", "/v1/nodes/{name}/wake"), ("GET", "/v1/invitation"),
    ("GET", "/v1/policies"), ("GET", "/v1/policies/{name}"), ("PUT", "/v1/policies/{name}"), ("DELETE", "/v1/policies/{name}"),
    ("GET", "/v1/operations"), ("GET", "/v1/operations/{id}"), ("DELETE", "/v1/operations/{id}"),
    ("GET", "/v1/events"), ("POST", "/v1/apply"),
    ("GET", "/v1/orphans"), ("GET", "/v1/orphans/{id}"), ("GET", "/v1/orphans/{id}/diff"),
    ("POST", "/v1/orphans/{id}/fork"), ("POST", "/v1/orphans/{id}/promote"), ("POST", "/v1/orphans/{id}/discard"),
    ("GET", "/v1/orphans/{id}/files"), ("GET", "/v1/orphans/{id}/download"), ("GET", "/v1/orphans/{id}/changes"), ("POST", "/v1/orphans/{id}/copy"),
    ("POST", "/v1/orphans/{id}/view"), ("DELETE", "/v1/orphans/{id}/view"),
    ("GET", "/v1/tokens"), ("POST", "/v1/tokens"), ("DELETE", "/v1/tokens/{name}"), ("GET", "/v1/authority"),
    ("GET", "/v1/audit"), ("GET", "/v1/secrets"), ("PUT", "/v1/secrets/{name}"), ("DELETE", "/v1/secrets/{name}"),
    ("POST", "/v1/secrets/{name}/diff"),
    ("GET", "/v1/targets"), ("GET", "/v1/targets/{name}"), ("PUT", "/v1/targets/{name}"), ("DELETE", "/v1/targets/{name}"),
    ("POST", "/v1/targets/{name}/init"), ("POST", "/v1/targets/{name}/verify"),
    ("POST", "/v1/targets/{name}/unlock"), ("GET", "/v1/policies/{name}/simulation"),
    ("GET", "/v1/backups"), ("POST", "/v1/backups"), ("POST", "/v1/backups/discard"), ("POST", "/v1/backups/keep"),
    ("GET", "/v1/backups/{id}/files"), ("GET", "/v1/backups/{id}/download"), ("POST", "/v1/backups/{id}/restore"),
    ("GET", "/v1/recovery-key"), ("PUT", "/v1/recovery-key"), ("POST", "/v1/recover/target"), ("POST", "/v1/recover/pools"),
];

/// Returns the method and path of every operation in the document.
pub(crate) fn operations() -> Vec<(String, String)> {
    let document = serde_json::to_value(scrapd::api::openapi()).unwrap();
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for method in ["get", "post", "put", "patch", "delete", "head", "options", "trace"] {
            if item.get(method).is_some() {
                operations.push((method.to_uppercase(), path.clone()));
            }
        }
    }
    operations
}

#[test]
fn openapi_document_matches_golden_file() {
    let text = scrapd::api::openapi().to_pretty_json().unwrap() + "\n";
    expect_test::expect_file!["../../../schema/openapi.json"].assert_eq(&text);
}

#[test]
fn openapi_document_lists_exactly_the_contract_routes() {
    let mut documented = operations();
    let mut promised: Vec<(String, String)> =
        CONTRACT.iter().map(|(method, path)| ((*method).to_owned(), (*path).to_owned())).collect();
    documented.sort();
    promised.sort();
    assert_eq!(documented, promised);
}

#[test]
fn every_operation_has_its_own_id_and_states_whether_it_needs_a_token() {
    let document = serde_json::to_value(scrapd::api::openapi()).unwrap();
    let mut ids = BTreeSet::new();
    for item in document["paths"].as_object().unwrap().values() {
        for operation in item.as_object().unwrap().values() {
            let id = operation["operationId"].as_str().unwrap();
            assert!(ids.insert(id.to_owned()), "`{id}` identifies two operations");
            let is_public = operation["x-scrap-takes"]["role"] == "nothing";
            assert_eq!(operation["security"].is_null(), is_public, "{id}");
        }
    }
    assert_eq!(document["components"]["securitySchemes"]["token"]["scheme"], "bearer");
}

#[test]
fn every_operation_declares_the_parameters_of_its_path() {
    let document = serde_json::to_value(scrapd::api::openapi()).unwrap();
    for (method, path) in operations() {
        let parameters = document["paths"][&path][method.to_lowercase()]["parameters"].as_array();
        let of_path = parameters.into_iter().flatten().filter(|it| it["in"] == "path");
        let declared: BTreeSet<_> = of_path.map(|it| it["name"].as_str().unwrap()).collect();
        let used = path.split('/').filter_map(|it| it.strip_prefix('{')?.strip_suffix('}'));
        assert_eq!(declared, used.collect(), "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_serves_exactly_the_documented_routes() {
    let lab = Lab::one().await;
    let documented = operations();
    let mut paths: Vec<&str> = documented.iter().map(|(_, path)| path.as_str()).collect();
    paths.dedup();
    for path in paths {
        let filled = path.replace("{name}", "nobody").replace("{id}", "nobody");
        // Axum lists the supported methods in the `Allow` header.
        let reply = lab.send("TRACE", &filled, &[], "").await;
        assert_eq!(reply.status.as_u16(), 405, "{path}: {}", reply.text);
        let mut served: Vec<&str> =
            reply.header("allow").split(',').filter(|method| *method != "HEAD").collect();
        let mut promised: Vec<&str> = documented
            .iter()
            .filter(|(_, other)| other == path)
            .map(|(method, _)| method.as_str())
            .collect();
        served.sort_unstable();
        promised.sort_unstable();
        assert_eq!(served, promised, "{path}");
    }
}

#[test]
fn every_response_body_has_existing_schema() {
    let document = serde_json::to_value(scrapd::api::openapi()).unwrap();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    fn references(value: &serde_json::Value, found: &mut Vec<String>) {
        match value {
            serde_json::Value::Object(fields) => {
                if let Some(target) = fields.get("$ref").and_then(|target| target.as_str()) {
                    found.push(target.to_owned());
                }
                fields.values().for_each(|field| references(field, found));
            }
            serde_json::Value::Array(items) => {
                items.iter().for_each(|item| references(item, found))
            }
            _ => (),
        }
    }
    let mut found = Vec::new();
    references(&document, &mut found);
    assert!(found.len() > 100, "only {} references", found.len());
    for target in found {
        let name = target.strip_prefix("#/components/schemas/").unwrap();
        assert!(schemas.contains_key(name), "{name} is missing");
    }
}
