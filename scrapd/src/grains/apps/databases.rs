//! Refuses an update in which a service would lose its data: a database server of another major version, or one that
//! would start on an empty directory. Selects the data of PostgreSQL that will be converted instead.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;

use scrap_decide::state::cluster::Grain;
use scrap_host::storage::datasets::Datasets as _;
use scrap_host::storage::file_tree::FileTree;
use scrap_schema::id::GrainId;
use scrap_schema::spec::app::{
    CONVERT_FOR, MountKind, NEEDS_CONVERSION, PrivateValues, Service, ServiceMount, Version, escape,
};
use serde_json::Value;
use tokio::task::spawn_blocking;

use self::layout::{Conflict, Layout, Mismatch};
use super::images;
use crate::local::{LocalNode, facts};
use crate::logging::BoxError;
use crate::peer::secrets;

mod layout;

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

/// A major version of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Release {
    server: &'static Server,
    major: Vec<u32>,
}

impl Release {
    fn parse(server: &'static Server, text: &str) -> Option<Self> {
        // The version of a Debian package can begin with an epoch.
        let text = text.strip_prefix("1:").unwrap_or(text);
        let number = text.split(|it: char| it != '.' && !it.is_ascii_digit()).next()?;
        let parts = number.split('.').map_while(|it| it.parse().ok());
        let major: Vec<_> = parts.take(server.parts).collect();
        (major.len() == server.parts).then_some(Self { server, major })
    }

    fn is_newer_than(&self, other: &Self) -> bool {
        self.server == other.server && self.major > other.major
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.major.iter().map(u32::to_string).collect();
        write!(f, "{} {}", self.server.name, parts.join("."))
    }
}

fn variables_of(config: &Value) -> impl Iterator<Item = (&str, &str)> {
    let env = config.pointer("/config/Env").and_then(Value::as_array);
    env.into_iter().flatten().filter_map(|it| it.as_str()?.split_once('='))
}

/// Returns the server in an image, from its variables or else from its name and its tag.
fn server_in(image: &str, config: &Value) -> Option<Release> {
    let named = image.rsplit('/').next().and_then(|last| last.split_once(':'));
    [&POSTGRESQL, &MARIADB, &MYSQL].into_iter().find_map(|server| {
        let stated = variables_of(config).find(|(name, _)| server.variables.contains(name));
        let (_, text) = stated.or(named.filter(|(name, _)| server.repositories.contains(name)))?;
        Release::parse(server, text)
    })
}

/// Refuses a version in which a service could not use its data, unless their conversion is confirmed.
pub(crate) async fn require_usable_data(
    local: &LocalNode,
    grain: &Grain,
    new: &Version,
) -> Result<(), BoxError> {
    let Some(old) = Version::of(&grain.spec) else { return Ok(()) };
    for (name, service, conflict) in conflicts(local, grain, &old, new).await? {
        let (grain_name, update) = (&grain.name, format!("scrapctl update {}", grain.name));
        let anyway = format!(
            "To update without these data, begin with `scrapctl maintenance {grain_name} --for 1h`"
        );
        let way = match &conflict {
            Conflict::InLayer(path) => {
                format!("Mount a new volume at {path:?}: it starts with these files. {anyway}")
            }
            Conflict::MovedVolume { new, .. } => {
                format!("Copy the files to a volume, and mount it at {new}. {anyway}")
            }
            Conflict::Database(it) if it.is_downgrade() => {
                format!("Write the tag of the newer version, or go back with `{update} --undo`")
            }
            Conflict::Database(it) if it.can_convert => {
                if is_confirmed(grain, service) {
                    continue;
                }
                format!(
                    "{NEEDS_CONVERSION}: `{update} --yes`, with `-f compose.yaml` or `--service {name} --to TAG`"
                )
            }
            Conflict::Database(it) if it.data.written_by == it.release => {
                format!("Keep its mounts, or first copy the data to the new directory. {anyway}")
            }
            // This is the third of the manual steps.
            Conflict::Database(it) if it.has_new_volume => continue,
            Conflict::Database(it) => manual_steps(grain, name, it.release.server),
        };
        return Err(format!("service {name} {conflict}. {way}").into());
    }
    Ok(())
}

/// Returns the conversions that the version on trial needs. [`require_usable_data`] has checked their confirmation.
pub(super) async fn conversions(
    local: &LocalNode,
    grain: &Grain,
) -> Result<BTreeMap<String, Service>, BoxError> {
    let previous = grain.next_version().filter(|_| grain.app.pending.is_none());
    let Some((old, new)) = previous.zip(Version::of(&grain.spec)) else {
        return Ok(BTreeMap::new());
    };
    let mut all = BTreeMap::new();
    for (name, service, conflict) in conflicts(local, grain, old, &new).await? {
        if let Conflict::Database(Mismatch { data, can_convert: true, .. }) = conflict
            && let Some(old) = old.services.get(name)
        {
            all.insert(name.to_owned(), with_old_data(service, old, &data.path));
        }
    }
    Ok(all)
}

/// Returns the services of the new version that could not use the data of the old one.
async fn conflicts<'a>(
    local: &LocalNode,
    grain: &Grain,
    old: &Version,
    new: &'a Version,
) -> Result<Vec<(&'a str, &'a Service, Conflict)>, BoxError> {
    let secrets = match old.secret.is_some() || new.secret.is_some() {
        true => secrets::fetch(&local.certificates, grain.id).await?,
        false => BTreeMap::new(),
    };
    let [old_values, new_values] = [old, new].map(|version| -> PrivateValues {
        let text = version.secret.as_ref().and_then(|name| secrets.get(name));
        text.and_then(|it| serde_json::from_slice(it).ok()).unwrap_or_default()
    });
    let (mut all, shared, arch) = (Vec::new(), &grain.program().volumes, facts::architecture());
    for (name, service) in &new.services {
        let before = old.services.get(name);
        if before == Some(service) && old.secret == new.secret {
            continue;
        }
        let failed = |error| images::one_sentence(&format!("image {}", service.image), error);
        let config = images::get(local, service, &arch).await.map_err(failed)?.config;
        let after = Layout::new(name, service, &config, &new_values, shared);
        let before = match before {
            Some(it) => {
                // An update must be able to replace an image that is lost.
                let config = images::get(local, it, &arch).await.map(|image| image.config);
                Some(Layout::new(name, it, &config.unwrap_or_default(), &old_values, shared))
            }
            None => None,
        };
        if before.as_ref() != Some(&after) || after.lacks_volume() {
            let compare = move |tree: &FileTree| after.conflict(before.as_ref(), tree);
            let conflict = read_volumes(local, grain.id, compare).await?;
            all.extend(conflict.map(|it| (name.as_str(), service, it)));
        }
    }
    Ok(all)
}

/// Returns a service with the image, the volumes and the data directory of its previous version.
fn with_old_data(new: &Service, old: &Service, directory: &Path) -> Service {
    let mut service =
        Service { image: old.image.clone(), digest: old.digest.clone(), ..new.clone() };
    service.mounts.retain(|it| !is_data(it));
    service.mounts.extend(old.mounts.iter().filter(|it| is_data(it)).cloned());
    service.env.insert("PGDATA".to_owned(), escape(&directory.to_string_lossy()));
    service
}

fn is_data(mount: &ServiceMount) -> bool {
    matches!(mount.kind, MountKind::Volume | MountKind::Folder)
}

fn is_confirmed(grain: &Grain, service: &Service) -> bool {
    let mut digests = grain.annotations.get(CONVERT_FOR).into_iter().flat_map(|it| it.split(','));
    digests.any(|it| Some(it) == service.digest.as_deref())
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

/// Returns whether a volume of a grain on this node contains data of PostgreSQL.
pub(crate) async fn has_postgres(local: &LocalNode, grain: GrainId) -> Result<bool, BoxError> {
    let search =
        |tree: &FileTree| layout::search(tree, [layout::VOLUMES.into()], POSTGRESQL.marker);
    Ok(!read_volumes(local, grain, search).await?.is_empty())
}

/// Runs work on the files of a grain. Returns the default if it has none.
async fn read_volumes<T: Default + Send + 'static>(
    local: &LocalNode,
    grain: GrainId,
    work: impl FnOnce(&FileTree) -> io::Result<T> + Send + 'static,
) -> Result<T, BoxError> {
    local.host.datasets.ensure_head_mounted(grain).await?;
    let data = local.host.datasets.path(grain);
    match spawn_blocking(move || work(&FileTree::open(&data, true)?)).await? {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        found => Ok(found.map_err(|error| format!("cannot search the volumes: {error}"))?),
    }
}

#[cfg(test)]
mod tests;
