//! Converts entries of a catalogue.

use scrap_compose::catalogue::{Context, NewProjectBody, NewProjectView, new_project, search};
use serde_json::{Value, json};

const WEB: &str = "services:\n  web:\n    image: web:1\n    volumes: [/data]\n";
const ROUTE: &str = "[[config.domains]]\nserviceName = 'web'\nport = 8_080\nhost = '${domain}'\n";

fn convert_for(proxy: Value, compose: &str, template: &str) -> Result<NewProjectView, String> {
    let context = Context {
        source: "here".to_owned(),
        proxy: serde_json::from_value(proxy).map_err(|it| it.to_string())?,
        grains: Vec::new(),
        environment: [("UP".to_owned(), "..".to_owned())].into(),
    };
    let body = NewProjectBody { entry: "app".to_owned(), name: None, owner: None };
    new_project(&body, &[compose, template].map(str::to_owned), &context).map_err(|it| it.0)
}

fn convert(compose: &str, template: &str) -> Result<NewProjectView, String> {
    convert_for(json!({"domains": ["home.test"], "acme": {}}), compose, template)
}

#[test]
fn variable_has_one_random_value_in_each_project() {
    for (generator, length) in [
        ("password", 16),
        ("password:40", 40),
        ("hash:33", 33),
        ("base64:30", 40),
        ("jwt:16", 32),
        ("uuid", 36),
    ] {
        let template = format!(
            "variables = {{alias = '${{password}}', password = '${{{generator}}}'}}\n\
             config = {{env = ['A=${{alias}}'], mounts = [{{filePath = '/a', content = '${{password}}'}}]}}"
        );
        let [one, other] = [(); 2].map(|()| convert(WEB, &template).unwrap().files);
        assert_eq!(one["files/a"].len(), length, "{generator}");
        assert_eq!(one[".env"], format!("A={}\n", one["files/a"]));
        assert_ne!(one["files/a"], other["files/a"]);
    }
}

#[test]
fn env_file_is_made_of_lists_and_tables() {
    for (env, expected) in [
        ("['# text', 'A=${email}', {B = 1}]", "# text\nA=admin@example.com\nB=1\n"),
        ("{A = '${B:-${domain}}', B = true}", "B=true\nA=${B:-app.home.test}\n"),
        (r#"{A = "1\nB=2"}"#, "A=\"1\\nB=2\"\n"),
        (
            "['A=http://${domain}:8080/a,http://${domain}']",
            "A=https://app.home.test/a,https://app.home.test\n",
        ),
        ("['A=http://${domain}:81 http://web']", "A=http://app.home.test:81 http://web\n"),
    ] {
        let project = convert(WEB, &format!("[config]\nenv = {env}\n{ROUTE}")).unwrap();
        assert_eq!(project.files[".env"], expected);
    }
}

#[test]
fn own_url_matches_the_route() {
    let compose = format!("{WEB}    command: http://${{HOST}}/a\n");
    let template = format!("[config]\nenv = ['HOST=${{domain}}']\n{ROUTE}");
    for (proxy, url, setting) in [
        (json!({"domains": ["home.test"], "acme": {}}), "https://app.home.test/a", "port: 8080"),
        (json!({"domains": ["home.test"]}), "http://app.home.test/a", "tls: false"),
        (Value::Null, "http://app.home.arpa:8080/a", "8080:8080"),
    ] {
        let files = convert_for(proxy, &compose, &template).unwrap().files;
        assert!(files["compose.yaml"].contains(url), "{files:?}");
        assert!(files["compose.override.yaml"].contains(setting), "{files:?}");
    }
}

#[test]
fn line_break_in_a_variable_starts_no_line_of_the_env_file() {
    for (env, expected) in [
        ("['A=${text}']", r#"A="1\nB=2\r""#),
        (r#"['A="${text}"']"#, r#"A="1\nB=2\r""#),
        ("{A = '${text}'}", r#"A="1\nB=2\r""#),
        ("['# ${text}']", "# 1 B=2 "),
    ] {
        let template = format!("variables.text = \"1\\nB=2\\r\"\nconfig.env = {env}");
        assert_eq!(convert(WEB, &template).unwrap().files[".env"], format!("{expected}\n"));
    }
    assert!(convert(WEB, r#"config.env = {"A\nB" = 1}"#).unwrap_err().contains("not a name"));
}

#[test]
fn app_name_is_the_name_of_the_grain_unless_the_entry_sets_it() {
    let compose = format!("{WEB}    environment: ['A=${{APP_NAME}}']\n");
    for (template, expected) in
        [("", "APP_NAME=app\n"), ("config.env = ['APP_NAME=x']", "APP_NAME=x\n")]
    {
        assert_eq!(convert(&compose, template).unwrap().files[".env"], expected);
    }
}

#[test]
fn foreign_host_name_is_replaced() {
    let template = ROUTE.to_owned() + &ROUTE.replace("${domain}", "bank.home.test");
    let routes = &convert(WEB, &template).unwrap().files["compose.override.yaml"];
    assert!(routes.contains("app-2.home.test") && !routes.contains("bank"), "{routes}");
}

#[test]
fn entry_is_rejected_when_it_reaches_outside_or_cannot_run() {
    let by_path = format!(
        "variables.domain = '${{domain}}'\n{ROUTE}{}path = '/api'",
        ROUTE.replace("8_080", "81")
    );
    for (keys, template, reason) in [
        ("volumes: ['../files/../../a:/a']", "", "outside"),
        ("volumes: ['~/key:/a']", "", "outside"),
        ("volumes: ['./${UP}/a:/a']", "", "outside"),
        ("volumes: ['${HOME:-.}/a:/a']", "", "outside"),
        ("env_file: [{path: /srv/a, required: false}]", "", "outside"),
        ("extends: {file: ../a.yaml, service: a}", "", "outside"),
        ("environment: [SCRAP_PASS]", "", "outside"),
        ("secrets: [key]\nsecrets: {key: {external: true}}", "", "outside"),
        ("expose: [80]\n    labels: ['traefik.http.routers.a.rule=Host(`a.test`)']", "", "outside"),
        ("x-scrap: {public: true}", ROUTE, "x-scrap"),
        (
            "\ninclude: [./files/a]",
            "config.mounts = [{filePath = 'a', content = 'x-scrap: {}'}]",
            "x-scrap",
        ),
        ("", "config.mounts = [{filePath = '../.env', content = 'a'}]", "outside"),
        ("", "config.env = ['COMPOSE_PROJECT_NAME=mail']", "renames"),
        ("", "config.env = ['A=${jwt:key}']", "no generator"),
        ("", "config.env = ['A=${password:9999999}']", "no generator"),
        ("", "variables = {a = '${b}', b = '${a}'}\nconfig.env = ['A=${a}']", "no variable"),
        ("", "\n[config", "template.toml:2"),
        ("", "config.domains = [{port = 80}]", "serviceName"),
        ("", "config.mounts = [{filePath = 'a/compose.yml', content = 'a'}]", "would apply"),
        (
            "",
            "[[config.mounts]]\nfilePath = 'a.yml'\ncontent = '{apiVersion: scrap/v1, kind: Policy, metadata: {name: a}, spec: {}}'",
            "would apply",
        ),
        ("", &by_path, "by paths"),
        ("env_file: absent.env", "", "absent.env"),
    ] {
        let compose = format!("services:\n  web:\n    image: web\n    {keys}\n");
        let error = convert(&compose, template).unwrap_err();
        assert!(error.contains(reason), "{keys} {template}: {error}");
    }
}

#[test]
fn notes_name_only_the_risks_of_the_entry() {
    let compose = format!(
        "{WEB}    environment: [A_PASSWORD]\n  db:\n    image: db\n    ports: [5432]\n    environment: [B_PASSWORD=b, UP]\n"
    );
    let notes = convert(&compose, "config.env = ['A_PASSWORD=${password}']").unwrap().notes;
    for end in
        ["not tested by SCRAP", "start: `B_PASSWORD`", "proxy: `db`", "major one: `db`", ": `UP`"]
    {
        assert!(notes.iter().any(|it| it.ends_with(end)), "{end}: {notes:#?}");
    }
}

#[test]
fn search_needs_all_words_and_omits_unsafe_ids() {
    let index = json!([{"id": "album", "tags": ["Photo"], "description": "Shares"}, {"id": "photon"}, {"id": "../photo"}, 1]);
    let index = [("meta.json".to_owned(), index.to_string())];
    for (words, expected) in
        [("", "album photon"), ("PHOTO", "photon album"), ("photo share", "album")]
    {
        let ids: Vec<_> = search(&index, words).unwrap().into_iter().map(|it| it.id).collect();
        assert_eq!(ids.join(" "), expected);
    }
}
