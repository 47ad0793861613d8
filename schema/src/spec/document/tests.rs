//! Tests of the conversions between a document and a spec.

use expect_test::expect;
use serde_json::{Value, json};

use crate::manifest::parse;
use crate::spec::app::App;
use crate::spec::{Adoption, GrainDocument, GrainSpec, Program, Workload};

/// The keys that are always written, between those of the program and those of a volume.
const DEFAULTS: &str = concat!(
    r#""resources":{"cpu":0.1,"memory":"64MiB","disk":"1GiB"},"#,
    r#""protect":"standard","stop":{"timeout":"10s"},"running":false"#
);

fn app() -> Value {
    json!({"services": {"web": {"image": "nginx"}}})
}

fn adopt() -> Value {
    json!({"node": "ada", "dataset": "tank/a"})
}

#[test]
fn each_workload_is_written_as_it_was_read() {
    let (command, name) = (|| vec!["run".to_owned()], |text: &str| text.parse().unwrap());
    let app: App = serde_json::from_value(app()).unwrap();
    let of_app = format!(r#""OCI","app":{}"#, serde_json::to_string(&app).unwrap());
    let adopt = Some(Adoption { node: name("ada"), dataset: "tank/a".to_owned() });
    let program = || Program { running: false, ..Program::default() };
    let system =
        |command| Workload::System { template: name("debian"), command, program: program() };
    for (first, last, workload) in [
        (
            r#""process","command":["run"]"#,
            "",
            Workload::Process { command: command(), program: program() },
        ),
        (r#""debian""#, "", system(Vec::new())),
        (r#""debian","command":["run"]"#, "", system(command())),
        (&of_app, "", Workload::Application { app, program: program() }),
        (r#""VOLUME""#, "", Workload::Volume { pool: None, adopt: None }),
        (
            r#""VOLUME""#,
            r#","pool":"bulk","adopt":{"node":"ada","dataset":"tank/a"}"#,
            Workload::Volume { pool: Some(name("bulk")), adopt },
        ),
    ] {
        let text = format!(r#"{{"template":{first},{DEFAULTS}{last}}}"#);
        let spec: GrainSpec = serde_json::from_str(&text).unwrap();
        assert_eq!(spec.workload, workload);
        assert_eq!(serde_json::to_string(&spec).unwrap(), text);
    }
}

#[test]
fn program_keeps_each_of_its_keys() {
    let network = |name| json!({"name": name});
    let document: GrainDocument = serde_json::from_value(json!({
        "template": "debian", "env": {"A": "b"}, "secrets": ["key"], "volumes": [{"name": "photos"}],
        "network": network("lan"), "secondNetwork": network("iot"), "egress": [],
        "health": {"tcp": {"port": 80}}, "stop": {"order": 1}, "protect": "lossless",
    }))
    .unwrap();
    assert_eq!(GrainDocument::from(GrainSpec::from(document.clone())), document);
}

fn contradictions() -> [Value; 12] {
    let volume = json!({"cpu": 0, "memory": "0B"});
    [
        json!({"template": "debian", "app": app()}),
        json!({"template": "OCI"}),
        json!({"app": app(), "command": ["run"]}),
        json!({"command": ["run"], "pool": "bulk"}),
        json!({"template": "debian", "pool": "bulk"}),
        json!({"app": app(), "pool": "bulk"}),
        json!({"command": ["run"], "adopt": adopt()}),
        json!({"template": "debian", "adopt": adopt()}),
        json!({"app": app(), "adopt": adopt()}),
        json!({"template": "VOLUME", "command": ["run"], "running": false, "resources": volume}),
        json!({"template": "debian", "app": {"services": {}}, "pool": "bulk", "env": {"1": ""}}),
        json!({"template": "VOLUME", "app": app()}),
    ]
}

#[test]
fn manifest_with_a_contradiction_gets_all_its_errors() {
    let mut text = String::new();
    for (number, spec) in contradictions().iter().enumerate() {
        let manifest = json!({
            "apiVersion": "scrap/v1", "kind": "Grain", "metadata": {"name": "a"}, "spec": spec,
        });
        for it in parse("-", &manifest.to_string()).unwrap_err().field_errors() {
            let hint = it.hint.unwrap_or_default();
            text += &format!("{number} {}: {} ({hint})\n", it.pointer, it.detail);
        }
    }
    expect![[r#"
        0 /spec/template: a grain has either a template or an `app` (remove `template` for an application, or else `app`)
        1 /spec/template: the template `OCI` needs an `app` (add it, or name another template, such as `process`)
        2 /spec/command: an application has no command of its own (move it to a service in `app.services`)
        3 /spec/pool: a grain is always in the main pool of its node (remove it, and mount a volume that has this `pool`)
        4 /spec/pool: a grain is always in the main pool of its node (remove it, and mount a volume that has this `pool`)
        5 /spec/pool: a grain is always in the main pool of its node (remove it, and mount a volume that has this `pool`)
        6 /spec/adopt: only a volume adopts a dataset (write a manifest with `kind: Volume`)
        7 /spec/adopt: only a volume adopts a dataset (write a manifest with `kind: Volume`)
        8 /spec/adopt: only a volume adopts a dataset (write a manifest with `kind: Volume`)
        9 /spec: a volume has no program, and no other resources than its size (write a manifest with `kind: Volume`)
        10 /spec/app/services: an application has 1 to 64 services ()
        10 /spec/env/1: `1` is not a name for a variable: it must begin with a letter or `_` (choose another name: letters, digits and `_`, such as `PORT`)
        10 /spec/pool: a grain is always in the main pool of its node (remove it, and mount a volume that has this `pool`)
        10 /spec/template: a grain has either a template or an `app` (remove `template` for an application, or else `app`)
        11 /spec: a volume has no program, and no other resources than its size (write a manifest with `kind: Volume`)
    "#]].assert_eq(&text);
}

#[test]
fn stored_contradiction_is_decoded_by_its_template() {
    let template = |it| serde_json::from_value::<GrainSpec>(it).unwrap().template().to_string();
    assert_eq!(
        contradictions().map(template).join(" "),
        "debian OCI OCI process debian OCI process debian OCI VOLUME debian VOLUME"
    );
}
