//! Tests of the manifest format: the published schema, `explain`, positions of errors, limits, and that every manifest
//! can be written and read back.

use expect_test::{Expect, expect, expect_file};
use proptest::prelude::*;

use super::schema::{explain, json_schema};
use super::*;
use crate::unit::{Bytes, MilliCpu, Span};

#[test]
fn published_schema_is_current() {
    let json = serde_json::to_string_pretty(&json_schema()).unwrap();
    expect_file!["../../manifest.schema.json"].assert_eq(&format!("{json}\n"));
}

#[test]
fn every_reference_of_the_schema_has_a_target() {
    fn references(value: &serde_json::Value, found: &mut Vec<String>) {
        match value {
            serde_json::Value::Object(object) => {
                found.extend(
                    object.get("$ref").and_then(|target| target.as_str()).map(str::to_owned),
                );
                object.values().for_each(|value| references(value, found));
            }
            serde_json::Value::Array(items) => {
                items.iter().for_each(|item| references(item, found))
            }
            _ => {}
        }
    }
    let schema = json_schema();
    let mut found = Vec::new();
    references(&schema, &mut found);
    assert!(found.len() > 20, "{found:?}");
    for target in found {
        assert!(schema.pointer(target.trim_start_matches('#')).is_some(), "{target}");
    }
}

fn check_explain(path: &str, expected: Expect) {
    let text = match explain(path) {
        Ok(explanation) => explanation.to_string(),
        Err(error) => format!("{error}\n  hint: {}", error.hint),
    };
    expected.assert_eq(&text);
}

#[test]
fn explain_describes_blocks_and_values() {
    check_explain(
        "grain",
        expect![[r#"
            grain: a block
              A service of a user: a program or a container with its data. It runs on one node at a time.

              apiVersion  `scrap/v1`, required
                            The version of this format.

              kind        `Grain`, required
                            The kind of the object.

              metadata    a block, required
                            Name, labels and annotations of an object.

              spec        a block, required
                            Desired state of a grain."#]],
    );
    check_explain(
        "grain.spec.policy",
        expect![[r#"
            grain.spec.policy: a name
              Name of the policy that protects the grain.
              Name of an object, such as a grain, a node or a policy. Used for display and lookup, never as a path.
              1 to 63 characters of `a-z`, `0-9` and `-`, beginning and ending with a letter or digit (a DNS label, RFC 1123).
              default: standard"#]],
    );
    check_explain(
        "grain.spec.protect",
        expect![[r#"
            grain.spec.protect: a name
              API name of `policy`. Name of the policy that protects the grain.
              Name of an object, such as a grain, a node or a policy. Used for display and lookup, never as a path.
              1 to 63 characters of `a-z`, `0-9` and `-`, beginning and ending with a letter or digit (a DNS label, RFC 1123).
              default: standard"#]],
    );
    check_explain(
        "grain.spec.resources.memory",
        expect![[r#"
            grain.spec.resources.memory: a size
              Main memory that the node reserves for the grain. The kernel kills a program that uses more.
              The default does not limit a program of the template `process`.
              With `auto`, an application can use the memory that no other grain has reserved. The API returns this as `0B`.
              A size in bytes. Written `512B`, `64KiB`, `256MiB`, `4GiB`, `2TiB` (powers of 1024).
              example: 256MiB
              default: 64MiB"#]],
    );
    check_explain(
        "Grain.spec.health",
        expect![[r#"
            grain.spec.health: a block
              How the owner checks whether the grain is healthy.
              Checks that the agent of the owner makes. The grain is healthy while all of them pass.

              checks   a list; each item is a block
                         More checks, each with one of `tcp`, `http`, `exec`, `listen`, `service`.

              every    a time span
                         Time between two checks.

              exec     a block
                         A program that must exit with status 0.

              grace    a time span
                         Time after a start in which failed checks do not count.

              http     a block
                         An HTTP resource that must return a status below 400.

              listen   a block
                         A TCP port on which a program of the grain must listen. This check opens no connection.

              service  a block
                         A service in the container that must run.

              tcp      a block
                         A port at the address of the grain that must accept a connection.

              timeout  a time span
                         Time after which an unfinished check counts as failed."#]],
    );
}

#[test]
fn explain_lists_enum_values_and_free_keys() {
    check_explain(
        "grain.spec.health.http.port",
        expect![[r#"
        grain.spec.health.http.port: a whole number
          The port."#]],
    );
    check_explain(
        "grain.spec.placement.apartFrom",
        expect![[r#"
            grain.spec.placement.apartFrom: a list; each item is a block of texts with any keys
              Anti-affinity: grains that have all labels of one of these sets must run on other nodes.
              default: []"#]],
    );
    check_explain("grain.metadata.labels.app", expect!["grain.metadata.labels.app: a text"]);
    check_explain(
        "policy.spec.failover.mode",
        expect![[r#"
            policy.spec.failover.mode: one of `auto`, `manual`
              Whether the cluster fails the grain over automatically.
              Whether a failover is automatic.
              default: auto"#]],
    );
    check_explain(
        "policy.spec.snapshots.keepLast",
        expect![[r#"
            policy.spec.snapshots.keepLast: a whole number
              Number of newest snapshots that are kept.
              default: 12"#]],
    );
    check_explain(
        "node.spec",
        expect![[r#"
            node.spec: a block
              Settings of a node. The facts about a node are measured and not part of its spec.

              cordoned  `true` or `false`
                          Whether the node gets no new grains and copies. Existing ones stay.

              fence     a block
                          How the power of the node is cut when it becomes unresponsive. By default it is not cut.

              streams   a block
                          Limits for the streams between nodes. By default there are none."#]],
    );
}

#[test]
fn explain_rejects_unknown_paths_with_a_hint() {
    check_explain(
        "grain.spec.protcet",
        expect![[r#"
        `grain.spec` has no key `protcet`
          hint: did you mean `policy`?"#]],
    );
    check_explain(
        "grain.spec.replicas",
        expect![[r#"
            `grain.spec` has no key `replicas`
              hint: use one of `adopt`, `app`, `backup`, `command`, `devices`, `egress`, `env`, `health`, `ingress`, `network`, `placement`, `policy`, `pool`, `proxy`, `resources`, `running`, `secondNetwork`, `secrets`, `stop`, `template`, `tunnel`, `volumes`"#]],
    );
    check_explain(
        "grain.spec.running.always",
        expect![[r#"
        `grain.spec.running` has no key `always`
          hint: this value has no keys"#]],
    );
    check_explain(
        "grian.spec",
        expect![[r#"
            there is no kind `grian`
              hint: did you mean `grain`?"#]],
    );
    check_explain(
        "",
        expect![[r#"
            there is no kind ``
              hint: use one of `grain`, `volume`, `policy`, `node`, `network`, `backuptarget`, `notifier`"#]],
    );
}

#[test]
fn errors_have_a_pointer_a_position_and_a_hint() {
    let errors =
        parse("x.yaml", "apiVersion: scrap/v1\nkind: Grian\nmetadata: {name: a}\n").unwrap_err();
    let faults = errors.field_errors();
    assert_eq!(faults.len(), 1);
    assert_eq!(
        (faults[0].pointer.as_str(), faults[0].line, faults[0].column),
        ("/kind", Some(2), Some(7))
    );
    assert_eq!(faults[0].hint.as_deref(), Some("did you mean `Grain`?"));
}

#[test]
fn line_numbers_count_from_the_beginning_of_the_text() {
    let text = "\n# a comment\napiVersion: scrap/v1\nkind: Node\nmetadata: {name: ada}\n---\n\n---\n\
                apiVersion: scrap/v1\nkind: Node\nmetadata: {name: bob}\n...\n";
    let lines: Vec<u32> = parse("-", text).unwrap().iter().map(|manifest| manifest.line).collect();
    assert_eq!(lines, [3, 9]);
}

#[test]
fn nested_aliases_are_rejected() {
    // Each level repeats the previous one nine times. Expanded, the text would have 9^12 values.
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        let previous = format!("*a{}", level - 1);
        text.push_str(&format!("a{level}: &a{level} [{}]\n", vec![previous; 9].join(", ")));
    }
    let errors = parse("bomb", &text).unwrap_err();
    assert!(errors.errors[0].detail.contains("aliases"), "{errors}");
}

/// The aliases repeat only one value, but this value is long. So the total length must be limited, too.
#[test]
fn aliases_of_a_long_value_are_rejected() {
    let text = format!("a: &a {}\nb: [{}]\n", "x".repeat(500_000), vec!["*a"; 40_000].join(", "));
    let errors = parse("bomb", &text).unwrap_err();
    assert!(errors.errors[0].detail.contains("aliases"), "{errors}");
}

/// The errors of a text are limited in number and length, whatever the text contains.
#[test]
fn error_message_is_short_for_any_text() {
    let many = |item: &str| vec![item; 20_000].join(",");
    let long_key = "k".repeat(300_000);
    let invalid_keys: Vec<String> =
        (0..20_000).map(|number| format!("\"!{number}\": \"\"")).collect();
    let invalid_annotations = format!(
        r#"{{"metadata": {{"name": "x", "annotations": {{{}}}}}}}"#,
        invalid_keys.join(",")
    );
    let texts = [
        format!(r#"{{"{long_key}": {{{}}}}}"#, many(r#""a": 1"#)),
        format!("? {long_key}\n: {{{}}}", many("a: 1")),
        format!("[{}]", many("0")),
        invalid_annotations,
        format!(r#"{{"{long_key}": 1}}"#),
        vec!["a: 1"; 20_000].join("\n---\n"),
    ];
    for text in texts {
        let errors =
            if text.starts_with('[') { parse_array("-", &text) } else { parse("-", &text) };
        let message = errors.unwrap_err().to_string();
        assert!(message.len() < 100_000, "{} bytes", message.len());
    }
}

/// Returns a manifest in JSON whose values contain brackets and quotes.
fn json(name: &str) -> String {
    format!(
        r#"{{"apiVersion":"scrap/v1","kind":"Grain","metadata":{{"name":"{name}"}},"spec":{{"command":["a,]}}\"b"]}}}}"#
    )
}

#[test]
fn errors_in_an_array_contain_the_index_of_the_manifest() {
    let text = format!("[{},\n {}]", json("one"), json("two"));
    let manifests = parse_array("-", &text).unwrap();
    let names: Vec<_> = manifests.iter().map(|m| m.metadata.name.as_str()).collect();
    assert_eq!(names, ["one", "two"]);
    assert_eq!(manifests[1].line, 2);
    let duplicate_key = json("two").replace(r#""spec""#, r#""kind":"Grain","spec""#);
    for (second, pointer) in [
        (json("two").replace("spec", "spce"), "/1/spce"),
        (json("one"), "/1/metadata/name"),
        (duplicate_key, "/1/kind"),
        ("7".to_owned(), "/1"),
    ] {
        let text = format!("[{},\n {second}]", json("one"));
        let errors = parse_array("-", &text).unwrap_err().errors;
        assert_eq!((errors[0].pointer.as_str(), errors[0].line), (pointer, Some(2)));
    }
    assert!(parse_array("-", " [ ] ").is_err());
}

#[test]
fn text_that_is_too_long_is_rejected() {
    for text in ["# x\n".repeat(300_000), format!("{{{}}}", " ".repeat(1_199_998))] {
        let errors = parse("long", &text).unwrap_err();
        assert!(errors.errors[0].detail.contains("1200000 bytes"), "{errors}");
    }
}

/// Returns any text without NUL, often one that YAML could read as another type.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        Just("yes".to_owned()),
        Just("null".to_owned()),
        Just("~".to_owned()),
        Just("1.10".to_owned()),
        Just("0x1F".to_owned()),
        Just("<<".to_owned()),
        Just("- a: b # c".to_owned()),
        Just("*a &b !c".to_owned()),
        Just(" spaces ".to_owned()),
        Just("line\nline\n\n".to_owned()),
        "[ -~]{0,120}",
        "[^\\x00]{0,20}",
    ]
}

fn name() -> impl Strategy<Value = Name> {
    "[a-z0-9]([a-z0-9-]{0,20}[a-z0-9])?".prop_map(|name| name.parse().unwrap())
}

fn labels() -> impl Strategy<Value = Labels> {
    prop::collection::btree_map(
        "[A-Za-z0-9]([A-Za-z0-9._/-]{0,8}[A-Za-z0-9])?",
        "[A-Za-z0-9]{0,8}",
        0..3,
    )
}

prop_compose! {
    fn grain()(
        arguments in prop::collection::vec(text(), 0..4),
        env in prop::collection::btree_map("[A-RT-Z][A-Z0-9_]{0,5}", text(), 0..4),
        cpu in 10_u64..1_000_000,
        memory in (4_u64 << 20)..u64::MAX,
        policy in name(),
        require in labels(),
        timeout in 0_u64..600_000,
        running: bool,
    ) -> GrainSpec {
        let mut spec: GrainSpec = serde_json::from_str("{}").unwrap();
        let mut program = crate::spec::Program { env, running, ..Default::default() };
        program.stop.timeout = Span::from_ms(timeout);
        let command = [vec!["run".to_owned()], arguments].concat();
        spec.workload = crate::spec::Workload::Process { command, program };
        (spec.policy, spec.placement.require) = (policy, require);
        (spec.resources.cpu, spec.resources.memory) = (MilliCpu(cpu), Bytes(memory));
        spec
    }
}

proptest! {
    #[test]
    fn written_manifest_can_be_parsed(
        spec in grain(),
        name in name(),
        labels in labels(),
        note in text(),
    ) {
        let annotations = BTreeMap::from([("note".to_owned(), note)]);
        let metadata = Metadata { name, labels, annotations };
        let manifest = Manifest { metadata, kind: ManifestKind::Grain(spec), line: 1 };
        let yaml = manifest.to_yaml().unwrap();
        let parsed = parse("yaml", &yaml).map_err(|error| TestCaseError::fail(format!("{error}\n{yaml}")))?;
        prop_assert_eq!(parsed, vec![manifest.clone()], "{}", yaml);
        // JSON is a subset of YAML.
        let json = serde_json::to_string(&manifest).unwrap();
        let parsed = parse("json", &json).map_err(|error| TestCaseError::fail(format!("{error}\n{json}")))?;
        prop_assert_eq!(parsed, vec![manifest], "{}", json);
    }

    #[test]
    fn parser_never_panics(text in "[-a-z0-9:{}\\[\\],&*!|>'\"# \n\t~<%@]{0,60}", any: String) {
        for text in [text, any] {
            let _ = (parse("x", &text), crate::strict::strict_json::<GrainSpec>(text.as_bytes()));
        }
    }
}

#[test]
fn explain_covers_every_manifest_key() {
    fn paths(parent: &str, value: &serde_json::Value, found: &mut Vec<String>) {
        for (key, value) in value.as_object().into_iter().flatten() {
            let path = format!("{parent}.{key}");
            paths(&path, value, found);
            found.push(path);
        }
    }
    let text = include_str!("../../tests/wellformed/everything.yaml").to_owned()
        + "---\n"
        + include_str!("../../tests/wellformed/policies.yaml");
    let mut found = Vec::new();
    for manifest in parse("everything", &text).unwrap() {
        let kind = manifest.kind.name().to_lowercase();
        paths(&kind, &serde_json::to_value(&manifest).unwrap(), &mut found);
        paths(&kind, &serde_json::to_value(ManifestForm(&manifest)).unwrap(), &mut found);
    }
    assert!(found.len() > 60, "{found:?}");
    // Keys of labels can contain dots, which separate the segments of a path.
    for path in found.iter().filter(|path| !path.contains("pool.redundant")) {
        let explanation = explain(path).unwrap();
        assert!(!explanation.type_name.is_empty(), "{path}");
    }
}
