//! Converts the data of PostgreSQL for another major version or directory, before the first start of its service: dumps
//! them with the old image, and loads them into a directory that the new image has initialised. Both servers start
//! through their entrypoints, so they get their extensions and options. They have no network.
//!
//! **Invariant:** the dump is in the dataset from before the removal of the old files until the end of the load. While
//! it exists, each start of the service repeats the load, also on another node.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitCode, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use scrap_schema::spec::app::{MountKind, Service, ServiceMount};

use super::bundle::Bundle;
use super::{
    Context as _, Result, commands, crun, folder_of, layers, network, record, remove, volumes,
    write,
};
use crate::{Plan, locate, previous_image};

/// Has a directory for each service whose dump is complete.
const PENDING: &str = "/app.conversion";
/// The extensions of the files with settings and certificates, which the new directory gets from the old one.
const SETTINGS: [&str; 5] = ["conf", "crl", "crt", "key", "pem"];
/// The main one of them. The new server can have dropped some of its settings.
const MAIN_SETTINGS: &str = "postgresql.conf";
/// The settings that name the old directory, or files in it.
const LOCATIONS: [&str; 3] = ["data_directory", "hba_file", "ident_file"];
/// Its scripts have run with the old data already. The image can have some, too.
const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";
/// Begins each script. The server writes its port into the fourth line of its pid file.
const LOGIN: &str = r#"export PGUSER="${POSTGRES_USER:-$(cat "$POSTGRES_USER_FILE" 2>/dev/null || echo postgres)}"
export PGPASSWORD="${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE" 2>/dev/null)}"
export PGHOST=127.0.0.1 PGPORT="$(sed -n 4p "$PGDATA/postmaster.pid" 2>/dev/null)"
"#;
/// The temporary server of an entrypoint does not listen on TCP.
const IS_READY: &str = "pg_isready --quiet --dbname postgres";
const DUMP: &str = "pg_dumpall --no-password --clean --if-exists --quote-all-identifiers";
/// The new server has its own user already. Any other error ends the load.
const LOAD: &str = r#"sed -E "1,/^-- Databases/{/^(DROP|CREATE) ROLE (IF EXISTS )?\"$PGUSER\";/d;}" |
psql --no-password --no-psqlrc --quiet --set ON_ERROR_STOP=1 postgres && vacuumdb --no-password --all --analyze-only"#;

fn pending(name: &str) -> PathBuf {
    Path::new(PENDING).join(name)
}

/// Returns the file with the image and the directory for which the data were last converted, and its content for this
/// plan.
fn receipt(plan: &Plan, name: &str) -> (PathBuf, String) {
    let digest = plan.app.services.get(name).and_then(|it| it.digest.clone()).unwrap_or_default();
    let directory = data_directory(plan, name).unwrap_or_default();
    (pending(&format!("{name} done")), format!("{digest} {}", directory.display()))
}

/// Returns whether a service needs [`run`]. Its plan stays the same after the conversion.
pub(super) fn is_needed(plan: &Plan, name: &str) -> bool {
    let is_done = |(path, content)| fs::read_to_string(path).ok() == Some(content);
    pending(name).exists() || plan.conversions.contains_key(name) && !is_done(receipt(plan, name))
}

/// Converts the data of a service, or continues to.
pub(super) fn run(name: &str) -> Result<ExitCode> {
    let plan = Plan::load()?;
    let new = isolated(&plan, name, plan.service(name)?.0);
    let directory = data_directory(&new, name)?;
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).cannot("isolate the conversion")?;
    network::enable_loopback()?;
    commands::enter(name)?;
    if let Some(before) = plan.conversions.get(name).filter(|_| !pending(name).exists()) {
        let mut old = isolated(&plan, name, before);
        let image = old.images.remove(&previous_image(name));
        old.images.insert(name.to_owned(), image.ok_or("the previous image is missing")?);
        // The load begins by clearing the directory.
        let origin = data_directory(&old, name)?;
        let mut entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        // An empty directory can be the mount point of the old volume.
        let is_other = |path: &Path| !origin.starts_with(path) && !volumes::is_empty_folder(path);
        if directory != origin && entries.any(|it| is_other(&it.path())) {
            return Err(format!("cannot convert the data: {} is not empty", directory.display()));
        }
        dump(&old, name)?;
    }
    load(&new, name, &directory)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the plan with a service that runs in the network of this process.
fn isolated(plan: &Plan, name: &str, service: &Service) -> Plan {
    let (mut plan, mut service) = (plan.clone(), service.clone());
    (service.network.mode, service.process.tty) = (Some("grain".to_owned()), false);
    service.mounts.retain(|it| !Path::new(&it.target).starts_with(INIT_SCRIPTS));
    service.mounts.push(ServiceMount::new(MountKind::Tmpfs, String::new(), INIT_SCRIPTS.into()));
    plan.app.services.insert(name.to_owned(), service);
    plan
}

/// Returns the place of `PGDATA` in the volumes of the grain.
fn data_directory(plan: &Plan, name: &str) -> Result<PathBuf> {
    let process = Bundle::new(plan, name)?.process(&[], None, &[], false)?;
    let mut env = process.get("env").and_then(|it| it.as_array()).into_iter().flatten();
    let path = env.find_map(|it| it.as_str()?.strip_prefix("PGDATA="));
    let path = path.ok_or("cannot convert the data: set the variable PGDATA of the service")?;
    place_of(plan, name, path)
}

/// Returns the place of a directory of a service in the volumes of the grain.
fn place_of(plan: &Plan, name: &str, path: &str) -> Result<PathBuf> {
    let (service, image) = plan.service(name)?;
    match locate(&plan.mounts(name, service, &image), Path::new(path)) {
        Some((ServiceMount { kind: MountKind::Volume | MountKind::Folder, .. }, place)) => {
            volumes::path_of(&place.to_string_lossy())
        }
        _ => Err(format!("cannot convert the data: mount a volume of the grain at {path}")),
    }
}

fn dump(plan: &Plan, name: &str) -> Result<()> {
    let (directory, work) = (data_directory(plan, name)?, pending(&format!(".{name}")));
    // The entrypoint would create an empty database, whose dump would then replace the real one.
    if !directory.join("PG_VERSION").is_file() {
        return Err(format!("cannot convert the data: {} has no database", directory.display()));
    }
    let _ = writeln!(io::stderr(), "conversion: dumping the data with the previous image");
    remove(&work)?;
    fs::create_dir_all(&work).cannot("create a directory for the dump")?;
    let file = File::create(work.join("dump")).cannot("create the dump")?;
    layers::cover_root(name, &plan.service(name)?.1)?;
    let server = Server::start(plan, name)?;
    server.run(DUMP, Stdio::null(), file.into()).cannot("dump the data")?;
    server.stop()?;
    layers::unmount(name)?;
    for file in as_owner_of(&directory, || settings_in(&directory)).cannot("list the settings")? {
        as_owner_of(&directory, || fs::read(directory.join(&file)))
            .and_then(|it| fs::write(work.join(&file), it))
            .cannot(format_args!("copy {}", file.display()))?;
    }
    record::store(&work.join("origin").to_string_lossy(), &directory)?;
    commit(&work, &pending(name))
}

fn load(plan: &Plan, name: &str, directory: &Path) -> Result<()> {
    let _ = writeln!(io::stderr(), "conversion: loading the data with the new image");
    let (work, done) = (pending(name), pending(&format!(".{name}")));
    // The snapshot from before the update keeps the old files.
    for path in [&super::read_json::<PathBuf>(&work.join("origin"))?, directory] {
        let path = volumes::path_of(&path.to_string_lossy())?;
        let clear = || {
            fs::read_dir(&path)?.try_for_each(|it| remove(&it?.path()).map_err(io::Error::other))
        };
        if path.exists() {
            as_owner_of(&path, clear).cannot("remove the old data")?;
        }
    }
    let file = File::open(work.join("dump")).cannot("open the dump")?;
    let server = Server::start(plan, name)?;
    server.run(LOAD, file.into(), Stdio::null()).cannot("load the data")?;
    // An entrypoint can choose another directory than `PGDATA`.
    let directory = place_of(plan, name, server.query("SHOW data_directory")?.trim_end())?;
    let known = server.query("SHOW ALL")?;
    server.stop()?;
    copy_settings(&work, &directory, &known).cannot("copy the settings")?;
    let (path, content) = receipt(plan, name);
    write(&path, content)?;
    commit(&work, &done).and_then(|()| remove(&done))
}

fn as_owner_of<T>(directory: &Path, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    volumes::as_owner(volumes::owner_of(directory)?, work)
}

/// Returns the names of the plain files with [`SETTINGS`].
fn settings_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        let is_setting = name.extension().is_some_and(|it| SETTINGS.iter().any(|own| it == *own));
        if is_setting && entry.file_type()?.is_file() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Gives the new directory the settings of the old one. `known` has a row for each one of the new server.
fn copy_settings(from: &Path, to: &Path, known: &str) -> io::Result<()> {
    let owner = volumes::owner_of(to)?;
    for name in settings_in(from)? {
        let (mut content, path) = (fs::read(from.join(&name))?, to.join(&name));
        if name == Path::new(MAIN_SETTINGS) {
            let copy = path.with_added_extension("before-conversion");
            volumes::replace_file(&copy, &content, 0o600, owner)?;
            let kept = usable_settings(&String::from_utf8_lossy(&content), known);
            content = [as_owner_of(to, || fs::read(&path))?, kept.into()].concat();
        }
        volumes::replace_file(&path, &content, 0o600, owner)?;
    }
    Ok(())
}

/// Returns the lines of [`MAIN_SETTINGS`] with a known setting, with that of an extension, or with an `include`.
fn usable_settings(text: &str, known: &str) -> String {
    let known = known.to_lowercase();
    let known = known.lines().filter_map(|row| Some(row.split_once('|')?.0));
    let known: Vec<_> = known.filter(|it| !LOCATIONS.contains(it)).collect();
    let is_usable = |line: &&str| {
        let name = line.split([' ', '\t', '=', '#']).next().unwrap_or_default().to_lowercase();
        name.contains('.') || name.starts_with("include") || known.contains(&name.as_str())
    };
    let lines: Vec<_> = text.lines().map(str::trim).filter(is_usable).collect();
    format!("\n# The settings from before the conversion.\n{}\n", lines.join("\n"))
}

/// Renames a directory of [`PENDING`] when all earlier writes are durable.
fn commit(from: &Path, to: &Path) -> Result<()> {
    let committed = File::open(PENDING).and_then(|parent| {
        rustix::fs::syncfs(&parent)?;
        fs::rename(from, to)?;
        parent.sync_all()
    });
    committed.cannot("record the state of the conversion")
}

/// A running server. Dropping it kills it.
struct Server<'a> {
    name: &'a str,
    bundle: Bundle<'a>,
    crun: Child,
}

impl<'a> Server<'a> {
    /// Returns when the server accepts connections. The trial of the update limits the time.
    fn start(plan: &'a Plan, name: &'a str) -> Result<Self> {
        let bundle = Bundle::new(plan, name)?;
        bundle.write(None)?;
        let crun = commands::crun_run(name)?.arg(name).spawn().cannot("run `crun`")?;
        let mut server = Self { name, bundle, crun };
        while server.run(IS_READY, Stdio::null(), Stdio::null()).is_err() {
            if let Some(status) = server.crun.try_wait().cannot("wait for `crun`")? {
                return Err(format!("cannot convert the data: the server has ended with {status}"));
            }
            std::thread::sleep(Duration::from_millis(250));
        }
        Ok(server)
    }

    /// Runs a fixed script beside the server. Returns its output if that is piped, or its first error.
    fn run(&self, script: &str, input: Stdio, output: Stdio) -> Result<String> {
        let words = ["/bin/sh", "-c", &format!("{LOGIN}{script}")].map(str::to_owned);
        let file = folder_of(self.name).join("client.json");
        write(&file, self.bundle.process(&words, None, &[], false)?.to_string())?;
        let mut crun = crun();
        crun.args(["exec", "--process"]).arg(file).arg(self.name).stdin(input).stdout(output);
        let ended = crun.stderr(Stdio::piped()).output().cannot("run `crun`")?;
        let text = String::from_utf8_lossy(&ended.stderr);
        let why = text.lines().find(|it| it.to_lowercase().contains("error")).unwrap_or(&text);
        let output = || String::from_utf8_lossy(&ended.stdout).into_owned();
        ended.status.success().then(output).ok_or_else(|| super::output::summary(why))
    }

    /// Returns the rows of a fixed query.
    fn query(&self, sql: &str) -> Result<String> {
        let script = format!(r#"psql --no-password --no-psqlrc -At --command "{sql}" postgres"#);
        self.run(&script, Stdio::null(), Stdio::piped()).cannot("query the new server")
    }

    /// Shuts the server down.
    fn stop(mut self) -> Result<()> {
        crun().args(["kill", self.name, "INT"]).status().cannot("run `crun`")?;
        self.crun.wait().map(drop).cannot("wait for `crun`")
    }
}

impl Drop for Server<'_> {
    fn drop(&mut self) {
        let _has_ended = crun().args(["kill", self.name, "KILL"]).stderr(Stdio::null()).status();
        let _ = self.crun.wait();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conversion_hides_the_init_scripts_of_the_project_and_of_the_image() {
        let script =
            json!({"kind": "project", "source": "a", "target": format!("{INIT_SCRIPTS}/a")});
        let service = serde_json::from_value(json!({"image": "postgis", "mounts": [script]}));
        let plan = isolated(&Plan::default(), "db", &service.unwrap());
        let empty = ServiceMount::new(MountKind::Tmpfs, String::new(), INIT_SCRIPTS.into());
        assert_eq!(plan.app.services["db"].mounts, [empty]);
    }

    #[test]
    fn new_directory_gets_the_certificates_and_the_settings_that_its_server_has() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let before = "#ssl = off\n ssl=on\nTimeZone 'CET'\ndropped = 1 # a.b\nvchord.probes = 2\n";
        for (name, content) in [(MAIN_SETTINGS, before), ("server.key", "key"), ("dump", "")] {
            fs::write(old.path().join(name), content).unwrap();
        }
        fs::write(new.path().join(MAIN_SETTINGS), "added = 1").unwrap();
        copy_settings(old.path(), new.path(), "added|1|\nssl|off|\nTimeZone|UTC|\n").unwrap();
        let read = |name| fs::read_to_string(new.path().join(name)).ok();
        let text = read(MAIN_SETTINGS).unwrap();
        let active: Vec<_> = text.lines().filter(|it| !it.starts_with('#')).collect();
        assert_eq!(active, ["added = 1", "ssl=on", "TimeZone 'CET'", "vchord.probes = 2"]);
        assert_eq!([read("server.key"), read("dump")], [Some("key".to_owned()), None]);
    }
}
