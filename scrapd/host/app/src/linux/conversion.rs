//! Converts the data of PostgreSQL to another major version, before the first start of its service: dumps them with the
//! old image, and loads them into a directory that the new image has initialised. Both servers start through their
//! entrypoints, so they get their extensions and options. They have no network.
//!
//! **Invariant:** the dump is in the dataset from before the removal of the old files until the end of the load. While
//! it exists, each start of the service repeats the load, also on another node.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitCode, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use scrap_schema::spec::app::{MountKind, Service};

use super::bundle::Bundle;
use super::{
    Context as _, Result, commands, crun, folder_of, layers, network, record, remove, volumes,
    write,
};
use crate::{Plan, previous_image};

/// Has a directory for each service whose dump is complete.
const PENDING: &str = "/app.conversion";
/// The files of the old directory that the new one gets, each with its new name. The defaults in `postgresql.conf`
/// differ between versions.
const SETTINGS: [(&str, &str); 4] = [
    ("pg_hba.conf", "pg_hba.conf"),
    ("pg_ident.conf", "pg_ident.conf"),
    ("postgresql.auto.conf", "postgresql.auto.conf"),
    ("postgresql.conf", "postgresql.conf.before-conversion"),
];
/// Its scripts have run with the old data already.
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

/// Returns the file with the image for which the data were last converted, and its content for this plan.
fn receipt(plan: &Plan, name: &str) -> (PathBuf, String) {
    let digest = plan.app.services.get(name).and_then(|it| it.digest.clone());
    (pending(&format!("{name} done")), digest.unwrap_or_default())
}

/// Returns whether a service needs [`run`]. Its plan stays the same after the conversion.
pub(super) fn is_needed(plan: &Plan, name: &str) -> bool {
    let (path, image) = receipt(plan, name);
    pending(name).exists()
        || plan.conversions.contains_key(name) && fs::read_to_string(path).ok() != Some(image)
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
        if directory != data_directory(&old, name)? && directory.join("PG_VERSION").exists() {
            return Err(format!(
                "cannot convert the data: {} has another database",
                directory.display()
            ));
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
    plan.app.services.insert(name.to_owned(), service);
    plan
}

/// Returns the place of `PGDATA` in the volumes of the grain.
fn data_directory(plan: &Plan, name: &str) -> Result<PathBuf> {
    let (service, image) = plan.service(name)?;
    let process = Bundle::new(plan, name)?.process(&[], None, &[], false)?;
    let mut env = process.get("env").and_then(|it| it.as_array()).into_iter().flatten();
    let path = env.find_map(|it| it.as_str()?.strip_prefix("PGDATA="));
    let path = path.ok_or("cannot convert the data: set the variable PGDATA of the service")?;
    let found = plan.mounts(name, service, &image).into_iter().rev().find_map(|it| {
        Some((it.kind, Path::new(&it.source).join(Path::new(path).strip_prefix(it.target).ok()?)))
    });
    match found.filter(|_| !path.contains("..")) {
        Some((MountKind::Volume | MountKind::Folder, source)) => {
            volumes::path_of(source.to_string_lossy().trim_end_matches('/'))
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
    Server::start(plan, name)?.finish_with("dump the data", DUMP, Stdio::null(), file.into())?;
    layers::unmount(name)?;
    for (file, _) in SETTINGS.iter().filter(|(it, _)| is_plain_file(&directory.join(it))) {
        as_owner_of(&directory, || fs::read(directory.join(file)))
            .and_then(|it| fs::write(work.join(file), it))
            .cannot(format_args!("copy {file}"))?;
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
    Server::start(plan, name)?.finish_with("load the data", LOAD, file.into(), Stdio::null())?;
    let owner = volumes::owner_of(&data_directory(plan, name)?).cannot("find the new data")?;
    for (old, new) in SETTINGS.iter().filter(|(it, _)| work.join(it).exists()) {
        let copy = |it: Vec<u8>| volumes::replace_file(&directory.join(new), &it, 0o600, owner);
        fs::read(work.join(old)).and_then(copy).cannot(format_args!("copy {old}"))?;
    }
    let (path, image) = receipt(plan, name);
    write(&path, image)?;
    commit(&work, &done).and_then(|()| remove(&done))
}

fn as_owner_of<T>(directory: &Path, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    volumes::as_owner(volumes::owner_of(directory)?, work)
}

fn is_plain_file(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.is_file())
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

    /// Runs a fixed script beside the server. The error is its first one.
    fn run(&self, script: &str, input: Stdio, output: Stdio) -> Result<()> {
        let words = ["/bin/sh", "-c", &format!("{LOGIN}{script}")].map(str::to_owned);
        let file = folder_of(self.name).join("client.json");
        write(&file, self.bundle.process(&words, None, &[], false)?.to_string())?;
        let mut crun = crun();
        crun.args(["exec", "--process"]).arg(file).arg(self.name).stdin(input).stdout(output);
        let ended = crun.stderr(Stdio::piped()).output().cannot("run `crun`")?;
        let text = String::from_utf8_lossy(&ended.stderr);
        let why = text.lines().find(|it| it.to_lowercase().contains("error")).unwrap_or(&text);
        ended.status.success().then_some(()).ok_or_else(|| super::output::summary(why))
    }

    /// Runs a script, and shuts the server down.
    fn finish_with(mut self, work: &str, script: &str, input: Stdio, output: Stdio) -> Result<()> {
        self.run(script, input, output).cannot(work)?;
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
