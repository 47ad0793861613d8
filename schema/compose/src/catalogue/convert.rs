//! Writes the files of a project: `.env`, the bound files, and the override file with the routes.

use std::collections::BTreeMap;

use scrap_schema::id::Name;
use scrap_schema::spec::Labels;
use serde_json::{Value, json};

use super::variables::Variables;
use super::{Context, MAIN_FILE, NewProjectView, check, text};
use crate::dotenv::is_variable_name;
use crate::load::join;

pub(super) const OVERRIDE_FILE: &str = "compose.override.yaml";
/// The domain of the names without a proxy (RFC 8375).
const HOME_DOMAIN: &str = "home.arpa";
const ITEMS_MAX: usize = 1000;

/// A web port of a service.
struct Route {
    service: String,
    port: u16,
    path: String,
    host: String,
    /// The port of the grain, if there is no proxy.
    published: u16,
}

pub(super) fn convert(
    name: Name,
    labels: &Labels,
    [compose, template]: &[String; 2],
    context: &Context,
) -> Result<NewProjectView, String> {
    let template: Value = toml::from_str(template).map_err(|error| {
        let before = error.span().and_then(|it| template.get(..it.start)).unwrap_or_default();
        format!("template.toml:{}: {}", before.split('\n').count(), error.message())
    })?;
    let (config, proxy) = (&template["config"], context.proxy.as_ref());
    let domain = proxy.and_then(|it| it.domains.first()).map(|it| it.as_str());
    let has_tls = proxy.is_some_and(|it| it.acme.is_some() || !it.certificates.is_empty());
    let mut variables =
        Variables::new(&template["variables"], name.as_str(), domain.unwrap_or(HOME_DOMAIN));
    let routes = routes(&config["domains"], &mut variables)?;
    let mut env = env_file(&config["env"], &mut variables)?.replace("../files", "./files");
    // Dokploy sets this variable for each project.
    if ["$APP_NAME", "${APP_NAME"].iter().any(|it| compose.contains(it))
        && !env.lines().any(|line| line.starts_with("APP_NAME="))
    {
        env.insert_str(0, &format!("APP_NAME={name}\n"));
    }
    let mut files = bound_files(&config["mounts"], &mut variables)?;
    files.insert(".env".to_owned(), env.clone());
    files.insert(MAIN_FILE.to_owned(), compose.replace("../files", "./files"));

    let (mut extra, mut notes) = (json!({"name": name}), Vec::new());
    for route @ Route { service, port, host, published, .. } in &routes {
        let (url, key, item) = match (domain, has_tls) {
            (Some(_), true) => {
                (format!("https://{host}"), "x-scrap", json!({"host": host, "port": port}))
            }
            (Some(_), false) => (
                format!("http://{host}"),
                "x-scrap",
                json!({"host": host, "port": port, "tls": false}),
            ),
            (None, _) => (
                format!("http://{host}:{published}").trim_end_matches(":80").to_owned(),
                "ports",
                json!(format!("{published}:{port}/tcp")),
            ),
        };
        let list = &mut extra["services"][service][key];
        *list = items(list)?.iter().cloned().chain([item]).collect();
        files.values_mut().for_each(|text| *text = with_url(text, route, &env, &url));
        notes.push(match domain {
            Some(_) => format!("service `{service}` gets `{url}`, only in the local network"),
            None => format!(
                "no proxy has a domain, so service `{service}` gets port {published} of the grain"
            ),
        });
        if domain.is_none() && files.values().any(|text| text.contains(host)) {
            notes.push(format!("the files contain the name `{host}`: point it to the grain in your DNS server, or replace it"));
        }
    }
    if !labels.is_empty() {
        extra["x-scrap"] = json!({"labels": labels});
    }
    let extra = serde_saphyr::to_string(&extra).map_err(|error| error.to_string())?;
    files.insert(OVERRIDE_FILE.to_owned(), extra);
    let mut project = NewProjectView { name, files, notes };
    project.notes.extend(check::check(&project, &variables, &context.environment)?);
    Ok(project)
}

/// Returns the items of a list. Another value is one item.
fn items(value: &Value) -> Result<&[Value], &'static str> {
    match value {
        Value::Null => Ok(&[]),
        Value::Array(items) if items.len() > ITEMS_MAX => Err(crate::yaml::TOO_LARGE),
        Value::Array(items) => Ok(items),
        other => Ok(std::slice::from_ref(other)),
    }
}

fn routes(domains: &Value, variables: &mut Variables) -> Result<Vec<Route>, String> {
    let mut routes: Vec<Route> = Vec::new();
    for item in items(domains)?.iter().filter(|it| **it != json!({})) {
        let service =
            item["serviceName"].as_str().ok_or("a domain has no `serviceName`")?.to_owned();
        let path = join("/", &text(&item["path"]));
        let port = variables.expand(&item["port"], 0)?.replace('_', "").parse::<u16>();
        let port = port.map_err(|_| {
            format!("the domain of service `{service}` has no port from 1 to 65535")
        })?;
        let mut host = variables.expand(&item["host"], 0)?;
        match routes.iter().find(|it| it.host == host) {
            Some(other) if other.service == service && other.port == port => continue,
            Some(other) if other.path != path => {
                return Err(
                    "its services share a name by paths, and the proxy routes only whole names"
                        .to_owned(),
                );
            }
            None if variables.is_own(&host) => (),
            _ => host = variables.host(),
        }
        let is_free = |port: &u16| routes.iter().all(|it| it.published != *port);
        let published = (port..=u16::MAX).find(is_free).unwrap_or(port);
        routes.push(Route { service, port, path, host, published });
    }
    variables.has_all_hosts = true;
    Ok(routes)
}

/// Returns `.env` for a table, or for a list of lines and tables. Their values already have the syntax of this file.
fn env_file(env: &Value, variables: &mut Variables) -> Result<String, String> {
    let mut lines = Vec::new();
    for item in items(env)? {
        for (key, value) in item.as_object().into_iter().flatten() {
            if !is_variable_name(key) {
                return Err(format!("`{}` is not a name for a variable", key.escape_debug()));
            }
            lines.push(one_line(&format!("{key}={}", variables.expand(value, 0)?)));
        }
        for line in item.as_str().into_iter().flat_map(|it| it.split('\n')) {
            lines.push(one_line(&variables.expand(&line.trim_end_matches('\r').into(), 0)?));
        }
    }
    // A table has no order, and a line can refer only to earlier ones.
    lines.sort_by_key(|line| env.is_object() && line.contains("${"));
    Ok(lines.concat())
}

/// Returns a line of `.env` in which the line breaks of a value start no further line.
fn one_line(line: &str) -> String {
    let breaks = ['\n', '\r'];
    let assignment = line
        .split_once('=')
        .filter(|it| is_variable_name(it.0.trim_start_matches("export ").trim()));
    let Some((name, value)) =
        assignment.filter(|it| it.1.contains(breaks) && !it.0.contains(breaks))
    else {
        return line.replace(breaks, " ") + "\n";
    };
    let quoted = ['"', '\''].iter().find_map(|it| value.strip_prefix(*it)?.strip_suffix(*it));
    format!("{name}={}\n", json!(quoted.unwrap_or(value)))
}

fn bound_files(
    mounts: &Value,
    variables: &mut Variables,
) -> Result<BTreeMap<String, String>, String> {
    let mut files = BTreeMap::new();
    for mount in items(mounts)? {
        let written = variables.expand(&mount["filePath"], 0)?;
        let content = variables.expand(&mount["content"], 0)?;
        // Such an item stands for a directory or a volume, which the compose file creates.
        if content.is_empty() && !written.rsplit('/').next().is_some_and(|it| it.contains('.')) {
            continue;
        }
        let path = join("files", written.trim_start_matches('/'));
        if !path.starts_with("files/") || path.contains(|it: char| it.is_control() || it == '\\') {
            return Err(check::outside(&written));
        }
        files.insert(path, content);
    }
    Ok(files)
}

/// Replaces the scheme, the host and the port of each URL that leads to a route. Its host can be a variable of `env`.
fn with_url<'t>(text: &'t str, Route { host, port, .. }: &Route, env: &str, url: &str) -> String {
    let names = env.lines().filter_map(|line| line.strip_suffix(host.as_str())?.strip_suffix('='));
    let names: Vec<&str> = names.collect();
    let continues = |it: char| it.is_alphanumeric() || ":.-_$".contains(it);
    let behind_host = |piece: &'t str| {
        let rest = piece.strip_prefix(host.as_str()).or_else(|| {
            let (variable, rest) = piece.strip_prefix("${")?.split_once('}')?;
            (names.contains(&variable.split(':').next()?) && !variable.contains('{'))
                .then_some(rest)
        })?;
        let rests = ["", ":80", ":443", &format!(":{port}")].map(|port| rest.strip_prefix(port));
        rests.into_iter().flatten().find(|it| !it.starts_with(continues))
    };
    let mut result = String::new();
    for piece in text.split_inclusive("://") {
        let before = result.strip_suffix("http://").or(result.strip_suffix("https://"));
        match before.map(str::len).zip(behind_host(piece)) {
            Some((start, rest)) => result.replace_range(start.., &format!("{url}{rest}")),
            None => result += piece,
        }
    }
    result
}
