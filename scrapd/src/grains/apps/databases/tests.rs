//! Compares versions of a service on real directories.

use std::fs;

use serde_json::json;

use super::*;

const PARENT: &str = "db:/var/lib/postgresql";
const DATA: &str = "db:/var/lib/postgresql/data";
const MYSQL_DATA: &str = "db:/var/lib/mysql";
const IN_IMAGE_VOLUME: &str = ".image/db/var/lib/postgresql/data/PG_VERSION=17";

/// Returns the configuration of an image, with the paths of the official ones.
fn config_of(image: &str) -> Value {
    let (name, tag) = image.split_once(':').unwrap();
    let (directory, volume) = match name {
        "postgres" if tag >= "18" => {
            (format!("/var/lib/postgresql/{tag}/docker"), "/var/lib/postgresql".to_owned())
        }
        "postgres" => {
            ("/var/lib/postgresql/data".to_owned(), "/var/lib/postgresql/data".to_owned())
        }
        "app" => (String::new(), tag.replace('-', "/")),
        _ => (String::new(), "/var/lib/mysql".to_owned()),
    };
    json!({"config": {"Env": [format!("PGDATA={directory}")], "Volumes": {volume: {}}}})
}

/// Parses an image, followed by mounts, variables and options.
fn layout(text: &str) -> Layout {
    let mut words = text.split_whitespace();
    let image = words.next().unwrap();
    let mut service: Service = serde_json::from_value(json!({"image": image})).unwrap();
    for word in words {
        if word.starts_with("--") {
            service.command = Some(vec![word.to_owned()]);
        } else if let Some((name, value)) = word.split_once('=') {
            service.env.insert(name.to_owned(), value.to_owned());
        } else if let Some((source, target)) = word.split_once(':') {
            let kind = if source == "nas" { MountKind::Shared } else { MountKind::Volume };
            service.mounts.push(ServiceMount::new(kind, source.to_owned(), target.to_owned()));
        }
    }
    let variables = [("OFF", "0"), ("INNER", "/var/lib/postgresql/data/inner")];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let values = PrivateValues { variables, ..PrivateValues::default() };
    Layout::new("db", &service, &config_of(image), &values, &[])
}

/// Returns the conflict of an update. `files` are paths below the volumes, each with its content.
fn conflict(files: &str, old: &str, new: &str) -> Option<Conflict> {
    let root = tempfile::tempdir().unwrap();
    for (path, content) in files.split_whitespace().filter_map(|it| it.split_once('=')) {
        let path = root.path().join("volumes").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let old = (!old.is_empty()).then(|| layout(old));
    layout(new).conflict(old.as_ref(), &FileTree::open(root.path(), false).unwrap()).unwrap()
}

/// Checks rows of files, the old version, the new one, and the result.
fn check(rows: &[(&str, &str, &str, &str)]) {
    let expand = |text: &str| {
        text.replace("@PARENT", PARENT).replace("@DATA", DATA).replace("@MYSQL", MYSQL_DATA)
    };
    for (files, old, new, expected) in rows {
        let result = match conflict(files, &expand(old), &expand(new)) {
            None => "accepted".to_owned(),
            Some(Conflict::InLayer(path)) => format!("loses {}", path.display()),
            Some(Conflict::MovedVolume { old, new }) => format!("{old} moves to {new}"),
            Some(Conflict::Database(it)) if it.is_downgrade() => "downgrade".to_owned(),
            Some(Conflict::Database(it)) if it.can_convert => {
                format!("converts {}", it.data.path.display()).replace("/var/lib/postgresql/", "")
            }
            Some(Conflict::Database(it)) if it.has_new_volume => "new volume".to_owned(),
            Some(Conflict::Database(_)) => "refused".to_owned(),
        };
        assert_eq!(result, *expected, "{files}: {old} to {new}");
    }
}

#[test]
fn new_major_version_of_postgres_converts_the_data_in_each_layout() {
    let with_backup = &format!("{IN_IMAGE_VOLUME} backups/PG_VERSION=17");
    check(&[
        ("db/PG_VERSION=16", "postgres:16 @DATA", "postgres:17 @DATA", "converts data"),
        ("db/PG_VERSION=17", "postgres:17 @DATA", "postgres:18 @PARENT", "converts data"),
        (IN_IMAGE_VOLUME, "postgres:17", "postgres:18", "converts data"),
        (IN_IMAGE_VOLUME, "postgres:17 @PARENT", "postgres:18 @PARENT", "converts data"),
        (with_backup, "postgres:17 backups:/b", "postgres:18 backups:/b", "converts data"),
        (
            "db/PG_VERSION=17",
            "postgres:17 @DATA",
            "postgres:18 new:/var/lib/postgresql",
            "converts data",
        ),
        (
            "db/18/docker/PG_VERSION=18",
            "postgres:18 @PARENT",
            "postgres:19 @PARENT",
            "converts 18/docker",
        ),
        // The entrypoint has chosen another directory.
        ("db/18/PG_VERSION=18", "postgres:18 @DATA", "postgres:19 @DATA", "converts data/18"),
    ]);
}

#[test]
fn server_never_starts_beside_its_data() {
    let inner = "postgres:17 @DATA PGDATA=${INNER}";
    check(&[
        (IN_IMAGE_VOLUME, "postgres:17", "postgres:17 @DATA", "converts data"),
        ("db/PG_VERSION=17", "postgres:17 @DATA", "postgres:17 @PARENT", "converts data"),
        ("db/PG_VERSION=17", "postgres:17 @DATA", "postgres:17", "converts data"),
        ("db/PG_VERSION=17", "postgres:17 @DATA", inner, "converts data"),
        ("db/inner/PG_VERSION=17", inner, "postgres:17 @DATA", "converts data/inner"),
        ("db/PG_VERSION=17", "postgres:17 @DATA", "postgres:17 @DATA PGDATA=/layer", "refused"),
        ("db/ibdata1=", "mariadb:11.4 @MYSQL", "mariadb:11.4", "refused"),
        ("db/ibdata1=", "mysql:8.4 @MYSQL", "mysql:8.4 db:/var/lib", "refused"),
        (
            "db/ibdata1=",
            "mysql:8.4 @MYSQL",
            "mysql:8.4 @MYSQL --datadir=/var/lib/mysql/a",
            "refused",
        ),
        ("db/ibdata1=", "mysql:8.0 @MYSQL", "mysql:8.4 new:/var/lib/mysql", "new volume"),
    ]);
}

#[test]
fn database_in_the_writable_layer_needs_a_volume_before_an_update() {
    let old = "postgres:17 @DATA PGDATA=/pg";
    check(&[
        ("../layers/db/upper/pg/PG_VERSION=17", old, old, "loses /pg"),
        ("../layers/db/copy/pg/PG_VERSION=17", old, "postgres:17 @DATA", "loses /pg"),
        ("../layers/db/upper/pg/PG_VERSION=17", old, "postgres:17 new:/pg PGDATA=/pg", "accepted"),
        ("../layers/other/upper/pg/PG_VERSION=17", old, old, "accepted"),
    ]);
}

#[test]
fn server_that_finds_its_own_data_is_accepted() {
    let converted = "db/data/PG_VERSION=17 db/18/docker/PG_VERSION=18";
    check(&[
        ("", "postgres:17 @PARENT", "postgres:18 @PARENT", "accepted"),
        ("db/PG_VERSION=17", "postgres:17 @DATA", "postgres:17 db:/a PGDATA=/a", "accepted"),
        ("db/18/PG_VERSION=18", "postgres:18 @DATA", "postgres:18 @DATA b:/b", "accepted"),
        ("db/18/PG_VERSION=18", "postgres:17 @DATA", "postgres:18 @DATA", "accepted"),
        (
            converted,
            "postgres:17 @PARENT db/data:/var/lib/postgresql/data",
            "postgres:18 @PARENT",
            "accepted",
        ),
        ("db/ibdata1=", "mysql:8.4 @MYSQL", "mysql:8.4 db:/a --datadir=/a", "accepted"),
    ]);
}

#[test]
fn other_major_version_is_refused_unless_the_data_are_converted() {
    let (in_image, old) = (".image/db/var/lib/mysql/ibdata1=", "mariadb:10.11 @MYSQL");
    let stale = &format!("{IN_IMAGE_VOLUME} db/18/docker/PG_VERSION=18");
    check(&[
        (in_image, "mariadb:10.11 backups:/b", "mariadb:11.4 backups:/b", "refused"),
        (in_image, "mysql:8.0 db:/var/lib", "mysql:8.4 db:/var/lib", "refused"),
        ("db/ibdata1=", "mysql:8.4 @MYSQL", old, "refused"),
        ("db/ibdata1=", old, "mariadb:11.4 @MYSQL MARIADB_AUTO_UPGRADE=1", "accepted"),
        ("db/ibdata1=", old, "mariadb:11.4 @MYSQL MARIADB_AUTO_UPGRADE=0", "refused"),
        ("db/ibdata1=", old, "mariadb:11.4 @MYSQL MARIADB_AUTO_UPGRADE=${OFF}", "refused"),
        ("db/ibdata1=", old, "mariadb:10.6 @MYSQL MARIADB_AUTO_UPGRADE=1", "downgrade"),
        ("", "mariadb:10.11 nas:/var/lib/mysql", "mariadb:11.4 nas:/var/lib/mysql", "refused"),
        ("db/PG_VERSION=16", "", "postgres:17 @DATA", "refused"),
        ("db/18/docker/PG_VERSION=18", "postgres:18 @PARENT", "postgres:17 @PARENT", "downgrade"),
        (stale, "postgres:18 @PARENT", "postgres:17 @PARENT", "downgrade"),
    ]);
}

#[test]
fn image_cannot_replace_a_volume_that_has_files() {
    check(&[
        (".image/db/data/a=", "app:-data", "app:-config", "/data moves to /config"),
        ("", "app:-data", "app:-config", "accepted"),
        (".image/db/data/a=", "app:-data", "app:-config copy:/config", "accepted"),
        (".image/db/srv/data/a=", "app:-srv-data", "app:-srv", "accepted"),
    ]);
}

#[test]
fn major_version_comes_from_the_variables_or_the_tag() {
    for (image, variable, expected) in [
        ("docker.io/library/postgres:latest", "PG_MAJOR=17", Some("PostgreSQL 17")),
        ("ghcr.io/immich-app/postgres:14-vectorchord0.4.3", "A=b", Some("PostgreSQL 14")),
        ("mariadb:lts", "MARIADB_VERSION=1:11.4.5+maria~ubu2404", Some("MariaDB 11.4")),
        ("mysql:8", "MYSQL_VERSION=8.4.3-1.el9", Some("MySQL 8.4")),
        ("lscr.io/linuxserver/mariadb:10.11.8", "A=b", Some("MariaDB 10.11")),
        ("postgres:alpine", "A=b", None),
        ("redis:7", "REDIS_VERSION=7.4", None),
    ] {
        let found = server_in(image, &json!({"config": {"Env": [variable]}}));
        assert_eq!(found.map(|it| it.to_string()).as_deref(), expected, "{image}");
    }
}
