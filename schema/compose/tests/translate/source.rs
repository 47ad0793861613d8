//! Stored projects: their translation, what users see of them, and their edits.

use proptest::prelude::*;
use scrap_compose::change::describes;
use scrap_compose::{Project, source};
use scrap_schema::api::{ProjectSource, SourceContent, SourceEdit, SourceVariable};
use scrap_schema::manifest::parse;
use scrap_schema::spec::app::App;

use super::{TRANSLATIONS, accepted, expanded, run, text, with};

const COMPOSE: &str = "\
# Our photos
include: [db/compose.yaml]
services:
  a:
    image: x:${VERSION}
    env_file: [app.env, {path: raw.env, format: raw}]
    environment: {OUTER: $FROM_SHELL}
    secrets: [login]
    volumes:
      - ./conf:/conf:ro
      - ./data:/data
      - ./data/seed.txt:/seed.txt:ro
      - ./site:/site:ro
      - ./site/index.html:/index.html:ro
      - ~/home.conf:/home.conf:ro
      - ./tls.pem:/tls.pem:ro
      - ./wg0.conf:/wg0.conf:ro
secrets:
  login: {file: login.txt}
";

fn photos() -> Project {
    let large = "x".repeat(70_000);
    accepted(run(
        COMPOSE,
        &[
            ("db/compose.yaml", "services: {db: {image: y, environment: [P=$DB_PASSWORD]}}"),
            (
                ".env",
                "# was hidden-0\nVERSION=1\nTZ=Europe/Oslo\nDB_PASSWORD=hidden-1 # the database\n",
            ),
            (
                "app.env",
                "URL=https://ana:hidden-2@db\nAPI_KEY_NAME=hidden-3\nSIGNUP=true\nA='hidden\n-4'\nB=1",
            ),
            ("raw.env", "NTFY_HOST=https://ntfy/hidden-11\nRAW=hidden-5 \"$x\n"),
            ("login.txt", "hidden-6"),
            ("tls.pem", "-----BEGIN PRIVATE KEY-----\nhidden-7"),
            ("wg0.conf", "PrivateKey = hidden-10"),
            ("conf/a.conf", "one"),
            ("conf/empty/", ""),
            ("data/rows.db", "hidden-8"),
            ("data/seed.txt", "seed"),
            ("site/index.html", "<p>"),
            ("site/large.bin", &large),
            ("/home/ada/home.conf", "home"),
            ("$HOME", "/home/ada"),
            ("$FROM_SHELL", "hidden-9"),
        ],
    ))
}

fn applied(project: &Project) -> App {
    serde_json::from_value(project.document(None, None)["spec"]["app"].clone()).unwrap_or_default()
}

fn set(source: &mut ProjectSource, file: &str, name: &str, value: Option<&str>) {
    let variable =
        SourceVariable { file: file.into(), name: name.into(), value: value.map(Into::into) };
    assert_eq!(
        source::edit(source, &SourceEdit { variables: vec![variable], ..SourceEdit::default() }),
        Ok(())
    );
}

#[test]
fn source_translates_to_the_application_that_it_made() {
    let cases = TRANSLATIONS.iter().map(|it| accepted(run(with(it.0), &[("$PWD", "/home/ada")])));
    for project in cases.chain([photos()]) {
        let app = applied(&project);
        let again = accepted(source::translate(&project.source, Some(&app)));
        let grain = parse("", &project.document(None, None).to_string()).unwrap_or_default().pop();
        assert!(
            describes(&again.definition(grain.as_ref(), None), &app),
            "{:?}\n{:?}",
            again.app,
            app
        );
        assert_eq!((text(&again.missing), again.bound), (String::new(), Vec::new()));
        assert!(again.source == project.source, "{}", serde_json::json!(again.source));
    }
}

#[test]
fn view_has_settings_and_bound_files_but_no_secret() {
    let source = photos().source;
    let (files, variables) = (source::files(&source), source::variables(&source));
    assert!(!serde_json::json!((&files, &variables)).to_string().contains("hidden"));
    assert_eq!(files[0].text.as_deref(), Some(COMPOSE));
    let shown = files.iter().filter(|it| it.text.is_some()).map(|it| it.path.as_str());
    let expected = "compose.yaml /home/ada/home.conf conf/a.conf data/seed.txt db/compose.yaml site/index.html";
    assert_eq!(Vec::from_iter(shown).join(" "), expected);
    let listed =
        variables.iter().map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or("?")));
    let expected = "VERSION=1 TZ=Europe/Oslo DB_PASSWORD=? URL=? API_KEY_NAME=? SIGNUP=true A=? B=? \
        NTFY_HOST=? RAW=? FROM_SHELL=? HOME=/home/ada";
    assert_eq!(Vec::from_iter(listed).join(" "), expected);
}

#[test]
fn secret_file_stays_hidden_when_an_edit_binds_it() {
    let mut source = photos().source;
    source::write(&mut source, "compose.yaml", with("volumes: [./login.txt:/a.txt:ro]"));
    let files = source::files(&accepted(source::translate(&source, None)).source);
    assert!(files.iter().any(|it| it.path == "login.txt" && it.text.is_none()));
}

#[test]
fn bound_file_is_hidden_if_it_contains_a_password() {
    let compose = with("volumes: [./a.yml:/a.yml:ro, ./b.yml:/b.yml:ro, ./c.yml:/c.yml:ro]");
    let variables = (".env", "DB_USER=postgres\nDB_PASSWORD=\"Zq81xk3m\"\nKEY=db\n");
    let bound = [
        variables,
        ("a.yml", "db: postgres:Zq81xk3m@db"),
        ("b.yml", "db: postgres@db\nkey: /run/secrets/db"),
        ("c.yml", "secret_key: 9f2c61ab07d3e5481b"),
    ];
    let files = source::files(&accepted(run(compose, &bound)).source);
    let shown = files.iter().filter(|it| it.text.is_some()).map(|it| it.path.as_str());
    assert_eq!(Vec::from_iter(shown), ["compose.yaml", "b.yml"]);
}

#[test]
fn changed_variable_keeps_the_other_lines() {
    for (before, value, after) in [
        ("# a\nA=1\nB=2\n", Some("3"), "# a\nA=3\nB=2\n"),
        ("A='1\n2'\nB=2", Some("x y"), "A=\"x y\"\nB=2"),
        ("A=1\r\nB=2\r\nA=4\r\n", None, "B=2\n"),
        ("AB=1\n#A=2", Some(""), "AB=1\n#A=2\nA=\n"),
        ("A\nB=2", Some("1"), "A=1\nB=2"),
    ] {
        let mut source = accepted(run(with(""), &[(".env", before)])).source;
        set(&mut source, ".env", "A", value);
        assert!(source.files[".env"].content == SourceContent::Text(after.into()), "{before}");
    }
}

#[test]
fn edit_changes_only_what_it_names() {
    let before = photos();
    let (app, mut source) = (applied(&before), before.source.clone());
    set(&mut source, ".env", "DB_PASSWORD", Some("new"));
    let files = [("conf/a.conf", "two"), ("compose.more.yaml", "services: {a: {user: ana}}")];
    let files = files.map(|(path, text)| (path.to_owned(), Some(text.to_owned()))).into();
    source::edit(&mut source, &SourceEdit { files, ..SourceEdit::default() }).unwrap();
    let mut after = accepted(source::translate(&source, Some(&app)));
    let grain = parse("", &before.document(None, None).to_string()).unwrap().pop();
    assert!(!describes(&after.definition(grain.as_ref(), None), &app));
    assert_eq!(after.app.services.get_mut("a").unwrap().user.take().as_deref(), Some("ana"));
    assert_eq!(after.app, before.app);
    let (old, new) = (&before.private, &after.private);
    let variables = old.variables.keys().filter(|it| old.variables[*it] != new.variables[*it]);
    let files = new.files.keys().filter(|it| old.files[*it] != new.files[*it]);
    assert_eq!(Vec::from_iter(variables.chain(files)), ["DB_PASSWORD", "_project/conf/a.conf"]);
}

proptest! {
    #[test]
    fn service_gets_any_value_as_it_was_set(value in "[ -~\t\r\näö€]{0,12}") {
        let mut source = accepted(run(with("env_file: a.env"), &[("a.env", "A=1\nB=2")])).source;
        set(&mut source, "a.env", "A", Some(&value));
        let project = accepted(source::translate(&source, None));
        let env = &project.app.services["a"].env;
        prop_assert_eq!((expanded(&project, &env["A"]), expanded(&project, &env["B"])), (value, "2".into()));
    }
}
