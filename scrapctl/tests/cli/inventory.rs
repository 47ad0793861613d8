//! Tests the inventory for Ansible.

use std::net::Ipv4Addr;

use expect_test::expect;
use scrap_schema::api::{GrainState, GrainView, NodeView};
use scrap_schema::problem::Code;
use serde_json::Value;

use crate::fake::FakeNode;
use crate::values::{grain, grain_with_problems, node};
use crate::{ok, problem, run};

fn node_with(nodes: Vec<NodeView>, grains: Vec<GrainView>) -> FakeNode {
    FakeNode::start(move |seen, _| match seen.line.as_str() {
        "GET /v1/nodes" => ok(&nodes),
        _ => ok(&grains),
    })
}

#[test]
fn inventory_groups_grains_by_node_state_and_labels() {
    let mut web = grain("web");
    web.status.state = GrainState::Stopped;
    web.status.address = Some(Ipv4Addr::new(192, 168, 60, 41));
    for (key, value) in [("app.kind", "web/static"), ("2nd", ""), ("node", "bob")] {
        web.metadata.labels.insert(key.to_owned(), value.to_owned());
    }
    let fake = node_with(vec![node("ada")], vec![web, grain_with_problems()]);
    let ran = run(&[&fake.address], &["inventory", "--list"]);
    assert_eq!((ran.status, ran.stderr.as_str()), (0, ""));
    expect![[r#"
        {
          "_2nd_": {
            "hosts": [
              "web"
            ]
          },
          "_meta": {
            "hostvars": {
              "ada": {
                "ansible_host": "127.0.0.1",
                "scrap_labels": {},
                "scrap_role": "data",
                "scrap_state": "online"
              },
              "mail-alice": {
                "ansible_connection": "scrap.cluster.grain",
                "ansible_python_interpreter": "auto_silent",
                "scrap_grain": "mail-alice",
                "scrap_labels": {
                  "app": "mail",
                  "owner": "alice"
                },
                "scrap_node": "ada",
                "scrap_state": "moving"
              },
              "web": {
                "ansible_connection": "scrap.cluster.grain",
                "ansible_python_interpreter": "auto_silent",
                "scrap_address": "192.168.60.41",
                "scrap_grain": "web",
                "scrap_labels": {
                  "2nd": "",
                  "app.kind": "web/static",
                  "node": "bob"
                },
                "scrap_node": "ada",
                "scrap_state": "stopped"
              }
            }
          },
          "app_kind_web_static": {
            "hosts": [
              "web"
            ]
          },
          "app_mail": {
            "hosts": [
              "mail-alice"
            ]
          },
          "node_ada": {
            "hosts": [
              "mail-alice",
              "web"
            ]
          },
          "owner_alice": {
            "hosts": [
              "mail-alice"
            ]
          },
          "scrap_grains": {
            "hosts": [
              "mail-alice",
              "web"
            ]
          },
          "scrap_nodes": {
            "hosts": [
              "ada"
            ]
          },
          "state_moving": {
            "hosts": [
              "mail-alice"
            ]
          },
          "state_stopped": {
            "hosts": [
              "web"
            ]
          }
        }
    "#]]
    .assert_eq(&ran.stdout);
}

#[test]
fn node_and_grain_of_the_same_name_are_two_hosts() {
    let fake = node_with(vec![node("web")], vec![grain("web")]);
    let host = |name: &str| {
        let ran = run(&[&fake.address], &["inventory", "--host", name]);
        (ran.status, serde_json::from_str::<Value>(&ran.stdout).unwrap_or_default())
    };
    assert_eq!(host("web.grain").1["scrap_grain"], "web");
    assert_eq!(host("web.node").1["scrap_role"], "data");
    assert_eq!(host("web"), (3, Value::Null));
}

#[test]
fn inventory_of_a_limited_token_has_only_its_grains() {
    let fake = FakeNode::start(|seen, _| match seen.line.as_str() {
        "GET /v1/nodes" => problem(Code::Forbidden, 403, "only for all grains"),
        _ => ok(&vec![grain("web")]),
    });
    let ran = run(&[&fake.address], &["inventory"]);
    let list: Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(
        (&list["scrap_nodes"]["hosts"], &list["scrap_grains"]["hosts"][0]),
        (&Value::Array(Vec::new()), &Value::from("web"))
    );
}
