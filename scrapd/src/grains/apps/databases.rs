//! Finds the data of databases in the volumes of an application, and refuses another major version of their server
//! unless they will be converted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};

use scrap_decide::state::cluster::Grain;
use scrap_host::storage::datasets::Datasets as _;
use scrap_host::storage::file_tree::FileTree;
use scrap_schema::api::FileKind;
use scrap_schema::feature::Feature;
use scrap_schema::id::GrainId;
use scrap_schema::spec::app::{
    CONVERT_FOR, MountKind, NEEDS_CONVERSION, Service, ServiceMount, Version,
};
use serde_json::Value;
use tokio::task::spawn_blocking;

use super::images;
use crate::local::{LocalNode, facts};
use crate::logging::BoxError;

/// A search visits this many folders, the outer ones first, and lists this many entries of each.
const FOLDERS_MAX: usize = 5_000;
const ENTRIES_MAX: usize = 1_000;

/// A database server.
#[derive(Debug, PartialEq, Eq)]
struct Server {
    name: &'static str,
    /// The variables in which its images state their version.
    variables: &'static [&'static str],
    /// Words in the names of images that lack them.
    repositories: &'static [&'static str],
    /// The number of parts of its major version.
    parts: usize,
    /// A file in the folder with its data.
    marker: &'static str,
    /// Shell commands that write all data to stdout, and read them from stdin.
    dump: &'static str,
    load: &'static str,
}

const POSTGRESQL: Server = Server {
    name: "PostgreSQL",
    variables: &["PG_MAJOR"],
    repositories: &["postgres", "postgresql"],
    parts: 1,
    marker: "PG_VERSION",
    dump: "pg_dumpall --clean --if-exists -U ${POSTGRES_USER:-postgres}",
    // The new server has its own user already. Any other error ends the load.
    load: "U=${POSTGRES_USER:-postgres}; sed -E \"1,/^-- Databases/{/^(DROP|CREATE) ROLE (IF EXISTS )?.?$U.?;/d;}\" \
           | psql -q -v ON_ERROR_STOP=1 -U $U postgres",
};
const MARIADB: Server = Server {
    name: "MariaDB",
    variables: &["MARIADB_VERSION"],
    repositories: &["mariadb"],
    parts: 2,
    marker: "ibdata1",
    dump: "mariadb-dump -p${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD} -RE --databases ${MARIADB_DATABASE:-$MYSQL_DATABASE}",
    load: "mariadb -p${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}",
};
const MYSQL: Server = Server {
    name: "MySQL",
    variables: &["MYSQL_VERSION"],
    repositories: &["mysql"],
    parts: 2,
    marker: "ibdata1",
    dump: "mysqldump -p$MYSQL_ROOT_PASSWORD -RE --databases $MYSQL_DATABASE",
    load: "mysql -p$MYSQL_ROOT_PASSWORD",
};

/// Returns the server in an image and its major version, from its variables or else from its name and its tag.
fn server_in(image: &str, config: &Value) -> Option<(&'static Server, String)> {
    let env = config.pointer("/config/Env").and_then(Value::as_array);
    let env: Vec<_> =
        env.into_iter().flatten().filter_map(|it| it.as_str()?.split_once('=')).collect();
    let named = image.rsplit('/').next().and_then(|last| last.split_once(':'));
    [&POSTGRESQL, &MARIADB, &MYSQL].into_iter().find_map(|server| {
        let stated = env.iter().find(|(name, _)| server.variables.contains(name)).copied();
        let (_, text) = stated.or(named.filter(|(name, _)| server.repositories.contains(name)))?;
        // The version of a Debian package can begin with an epoch.
        let text = text.strip_prefix("1:").unwrap_or(text);
        let number = text.split(|it: char| it != '.' && !it.is_ascii_digit()).next()?;
        let parts: Vec<_> =
            number.split('.').filter(|it| !it.is_empty()).take(server.parts).collect();
        (parts.len() == server.parts).then(|| (server, parts.join(".")))
    })
}

/// Refuses a version that would start a database server with the data of another major version.
pub(crate) async fn require_same_major(
    local: &LocalNode,
    grain: &Grain,
    new: &Version,
) -> Result<(), BoxError> {
    for (name, service) in &new.services {
        let old = grain.spec.app().and_then(|app| app.services.get(name));
        if old.is_some_and(|old| (&old.digest, &old.mounts) == (&service.digest, &service.mounts)) {
            continue;
        }
        let converts = service.env.get("MARIADB_AUTO_UPGRADE").is_some_and(|it| !it.is_empty());
        let Some((server, major)) = server_of(local, service).await? else { continue };
        let found = find(local, grain.id, folders_of(name, service), server.marker).await?;
        let written = match old {
            _ if found.is_empty() || converts && *server == MARIADB => None,
            _ if *server == POSTGRESQL => {
                other_major(&found, &major).map(|it| format!("{} {it}", server.name))
            }
            Some(old) => {
                let other =
                    server_of(local, old).await?.filter(|it| (it.0, &it.1) != (server, &major));
                other.map(|(server, major)| format!("{} {major}", server.name))
            }
            None => None,
        };
        let Some(written) = written else { continue };
        let can_convert = *server == POSTGRESQL
            && old.is_some_and(|old| old.digest != service.digest)
            && local.consensus.read(|cluster| cluster.all_run(Feature::MoveIn.since()));
        let is_newer = |it: &String| it.parse::<u32>().ok() > major.parse().ok();
        let update = format!("scrapctl update {}", grain.name);
        let way = match can_convert {
            _ if found.iter().any(is_newer) => {
                format!("Write the tag of the newer version, or go back with `{update} --undo`")
            }
            true if is_confirmed(grain, service) => continue,
            true => format!(
                "{NEEDS_CONVERSION}: `{update} --yes`, with `-f compose.yaml` or `--service {name} --to TAG`"
            ),
            false => manual_steps(grain, name, server),
        };
        let server = server.name;
        return Err(format!(
            "service {name} would run {server} {major} with data of {written}. {way}"
        )
        .into());
    }
    Ok(())
}

/// Returns the conversions that the version on trial needs. [`require_same_major`] has checked their confirmation.
pub(super) async fn conversions(
    local: &LocalNode,
    grain: &Grain,
) -> Result<BTreeMap<String, Service>, BoxError> {
    let (mut all, previous) =
        (BTreeMap::new(), grain.next_version().filter(|_| grain.app.pending.is_none()));
    for (name, new) in grain.spec.app().into_iter().flat_map(|app| &app.services) {
        let old =
            previous.and_then(|it| it.services.get(name)).filter(|it| it.digest != new.digest);
        let Some(old) = old else { continue };
        let Some((&POSTGRESQL, major)) = server_of(local, new).await? else { continue };
        let found = find(local, grain.id, folders_of(name, new), POSTGRESQL.marker).await?;
        if other_major(&found, &major).is_some() {
            all.insert(name.clone(), with_old_data(new, old));
        }
    }
    Ok(all)
}

/// Returns a service with the image and the volumes of its previous version. The secret of that version is gone.
fn with_old_data(new: &Service, old: &Service) -> Service {
    let mut service =
        Service { image: old.image.clone(), digest: old.digest.clone(), ..new.clone() };
    service.mounts.retain(|it| !is_data(it));
    service.mounts.extend(old.mounts.iter().filter(|it| is_data(it)).cloned());
    service.env.remove("PGDATA");
    service.env.extend(old.env.get("PGDATA").map(|it| ("PGDATA".to_owned(), it.clone())));
    service
}

fn is_data(mount: &ServiceMount) -> bool {
    matches!(mount.kind, MountKind::Volume | MountKind::Folder)
}

fn is_confirmed(grain: &Grain, service: &Service) -> bool {
    let mut digests = grain.annotations.get(CONVERT_FOR).into_iter().flat_map(|it| it.split(','));
    digests.any(|it| Some(it) == service.digest.as_deref())
}

/// Returns one of the versions of PostgreSQL that were found, unless they include this major version.
fn other_major<'a>(found: &'a BTreeSet<String>, major: &str) -> Option<&'a String> {
    found.last().filter(|_| !found.iter().any(|it| it.split('.').next() == Some(major)))
}

async fn server_of(
    local: &LocalNode,
    service: &Service,
) -> Result<Option<(&'static Server, String)>, BoxError> {
    let image = images::get(local, service, &facts::architecture()).await;
    let failed = |error| images::one_sentence(&format!("image {}", service.image), error);
    Ok(server_in(&service.image, &image.map_err(failed)?.config))
}

fn manual_steps(grain: &Grain, service: &str, server: &Server) -> String {
    let (grain, Server { dump, load, .. }) = (&grain.name, server);
    let exec = format!("scrapctl exec {grain} --service {service} -- sh -c");
    format!(
        "To convert them:
1. remove the other services and all `ports` from the file, and apply it, so that nothing writes; all volumes stay
2. {exec} '{dump}' >dump.sql
3. give {service} the new image and a volume with a new name, and apply the file
4. {exec} '{load}' <dump.sql
5. add the services and ports again, and apply the file"
    )
}

/// Returns the folders of the grain that a service mounts, with those for the volumes that only its image declares.
fn folders_of(name: &str, service: &Service) -> Vec<String> {
    let mounts = service.mounts.iter().filter(|mount| is_data(mount));
    let mut folders: Vec<_> = mounts.map(|mount| format!("/volumes/{}", mount.source)).collect();
    if folders.is_empty() {
        folders.push(format!("/volumes/.image/{name}"));
    }
    folders
}

/// Returns whether a volume of a grain on this node contains data of PostgreSQL.
pub(crate) async fn has_postgres(local: &LocalNode, grain: GrainId) -> Result<bool, BoxError> {
    Ok(!find(local, grain, vec!["/volumes".to_owned()], POSTGRESQL.marker).await?.is_empty())
}

/// Searches folders of a grain for files with a name. Returns the contents of those that contain only a version, and
/// an empty text for the others.
async fn find(
    local: &LocalNode,
    grain: GrainId,
    folders: Vec<String>,
    marker: &'static str,
) -> Result<BTreeSet<String>, BoxError> {
    local.host.datasets.ensure_head_mounted(grain).await?;
    let data = local.host.datasets.path(grain);
    let found =
        spawn_blocking(move || search(&FileTree::open(&data, true)?, folders.into(), marker));
    match found.await? {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        found => Ok(found.map_err(|error| format!("cannot search the volumes: {error}"))?),
    }
}

fn search(
    tree: &FileTree,
    mut folders: VecDeque<String>,
    marker: &str,
) -> io::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for _ in 0..FOLDERS_MAX {
        let Some(folder) = folders.pop_front() else { break };
        let (entries, _) = match tree.find(&folder).and_then(|it| it.list(ENTRIES_MAX)) {
            // The volume is new or a single file, or the services have removed the folder meanwhile.
            Err(error)
                if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) =>
            {
                continue;
            }
            listed => listed?,
        };
        if entries.iter().any(|it| it.kind == FileKind::File && it.name == marker.as_bytes()) {
            // A longer file fills the buffer, and then fails.
            let mut start = [0; 8];
            let is_short = tree
                .find(&format!("{folder}/{marker}"))?
                .write_to(&mut start.as_mut_slice())
                .is_ok();
            let text = start.iter().filter(|it| is_short && (it.is_ascii_digit() || **it == b'.'));
            found.insert(text.map(|it| char::from(*it)).collect());
            continue;
        }
        let inner = entries
            .iter()
            .filter(|it| it.kind == FileKind::Folder)
            .take(FOLDERS_MAX - folders.len().min(FOLDERS_MAX));
        folders.extend(
            inner.filter_map(|it| Some(format!("{folder}/{}", str::from_utf8(&it.name).ok()?))),
        );
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn major_version_comes_from_the_variables_or_the_tag() {
        for (image, variable, expected) in [
            ("docker.io/library/postgres:latest", "PG_MAJOR=17", Some(("PostgreSQL", "17"))),
            ("ghcr.io/immich-app/postgres:14-vectorchord0.4.3", "A=b", Some(("PostgreSQL", "14"))),
            ("mariadb:lts", "MARIADB_VERSION=1:11.4.5+maria~ubu2404", Some(("MariaDB", "11.4"))),
            ("mysql:8", "MYSQL_VERSION=8.4.3-1.el9", Some(("MySQL", "8.4"))),
            ("lscr.io/linuxserver/mariadb:10.11.8", "A=b", Some(("MariaDB", "10.11"))),
            ("postgres:alpine", "A=b", None),
            ("redis:7", "REDIS_VERSION=7.4", None),
        ] {
            let found = server_in(image, &json!({"config": {"Env": [variable]}}));
            assert_eq!(found.as_ref().map(|it| (it.0.name, it.1.as_str())), expected, "{image}");
        }
    }
}
