//! The commands of the supervisor's program, and what its parts share: paths, errors and the start of programs.
//!
//! **Invariant:** a program that is started here inherits no variable of the grain's environment.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use scrap_schema::spec::app::{ALL_SERVICES, PrivateValues, Service, ServiceMount};
use serde::de::DeserializeOwned;

use crate::{INSIDE, PLAN, Plan};

mod bundle;
mod commands;
mod conversion;
mod guarded;
mod image;
mod init;
mod layers;
mod limits;
mod network;
mod output;
mod project_files;
mod record;
mod service;
mod stage;
mod status;
mod supervisor;
mod terminal;
mod volumes;
mod watcher;

use image::Image;
pub(crate) use stage::{missing_programs, program_directories, stage};

/// The folder of the supervisor. It is in memory, and empty at each start of the container.
const RUN: &str = "/run/supervisor";
/// The folder with the secrets of the grain.
const SECRETS: &str = "/run/secrets";
/// The socket of the supervisor.
const SOCKET: &str = "/run/supervisor/socket";
/// The folders with the programs of the node.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin";
/// Exit status for an error of this program, as opposed to one of a program in a service.
const OWN_ERROR: u8 = 125;
/// The exit statuses that a shell has for a program that it cannot start.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// The error is a message for the log or for the user.
type Result<T> = std::result::Result<T, String>;

/// Adds the work that has failed to an error.
trait Context<T> {
    fn cannot(self, work: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn cannot(self, work: impl Display) -> Result<T> {
        self.map_err(|error| format!("cannot {work}: {error}"))
    }
}

pub(crate) fn main() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|word| word == "supervise" || word == "service")?;
    let words: Vec<String> =
        std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let result = match words.as_slice() {
        ["supervise"] => return Some(supervisor::main()),
        ["service", verb @ ("exec" | "rescue"), rest @ ..] => commands::exec(verb, rest),
        ["service", "convert", name] => conversion::run(name),
        ["service", verb @ ("start" | "stop" | "restart"), name] => commands::change(verb, name),
        ["service", verb @ ("pause" | "resume")] => commands::change(verb, ALL_SERVICES),
        ["service", "run", name] => commands::run(name),
        ["service", "check", name] => commands::check(name),
        ["service", "init", program, args @ ..] => init::run(program, args),
        ["service", "link", dev, names @ ..] => commands::link_devices(dev, names),
        _ => Err(commands::USAGE.to_owned()),
    };
    Some(result.unwrap_or_else(report))
}

fn report(error: String) -> ExitCode {
    let _ = writeln!(io::stderr(), "error: {error}");
    ExitCode::from(OWN_ERROR)
}

impl Plan {
    fn load() -> Result<Self> {
        read_json(&Path::new(INSIDE).join(PLAN))
    }

    fn service(&self, name: &str) -> Result<(&Service, Image)> {
        let found = self.app.services.get(name).zip(self.images.get(name));
        let (service, image) = found.ok_or_else(|| format!("service `{name}` has no image"))?;
        let image =
            Image::new(name, image).cannot(format!("read the image of service `{name}`"))?;
        Ok((service, image))
    }

    fn mounts(&self, name: &str, service: &Service, image: &Image) -> Vec<ServiceMount> {
        let declared = image.config.volumes.iter().flat_map(BTreeMap::keys);
        service.all_mounts(name, declared, &self.volumes)
    }

    /// Returns the secrets of the grain that a service names, and those that no service names.
    fn secrets_of(&self, service: &Service) -> impl Iterator<Item = &String> {
        let names =
            |service: &Service, name: &str| service.secrets.iter().any(|it| it.as_str() == name);
        self.secrets.iter().filter(move |name| {
            names(service, name) || !self.app.services.values().any(|it| names(it, name))
        })
    }

    fn private_values(&self) -> Result<PrivateValues> {
        let Some(name) = &self.app.secret else { return Ok(PrivateValues::default()) };
        let text = fs::read(format!("{SECRETS}/{name}"));
        let text = text.cannot(format!("read the secret `{name}`"))?;
        // The message of the parser could contain a part of the secret.
        serde_json::from_slice(&text).map_err(|_| {
            format!("the secret `{name}` is not that of an application: apply the file again")
        })
    }
}

/// Returns the folder with the bundle of a service.
fn folder_of(service: &str) -> PathBuf {
    Path::new(RUN).join("services").join(service)
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let work = format!("read {}", path.display());
    serde_json::from_slice(&fs::read(path).cannot(&work)?).cannot(&work)
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    fs::write(path, content).cannot(format_args!("write {}", path.display()))
}

/// Removes a file, or a folder with its content, if it exists.
fn remove(path: &Path) -> Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
    .cannot(format_args!("remove {}", path.display()))
}

/// Returns the pid in a file that crun has written.
fn read_pid(path: &Path) -> Option<rustix::process::Pid> {
    let number: u32 = fs::read_to_string(path).ok()?.trim().parse().ok()?;
    rustix::process::Pid::from_raw(number.try_into().ok()?)
}

#[expect(clippy::disallowed_methods, reason = "these programs run inside the grain")]
fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", PATH).stdin(Stdio::null());
    command
}

fn crun() -> Command {
    let mut crun = command("crun");
    // crun rejects some layouts of cgroups, so `limits` manages them.
    crun.args(["--cgroup-manager=disabled", "--root", &format!("{RUN}/crun")]);
    crun
}
