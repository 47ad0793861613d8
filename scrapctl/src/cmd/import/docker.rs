//! Runs the `docker` program. Its calls block, and Ctrl-C does not reach it, so that none is left half done.

use std::io::{self, BufRead as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use scrap_compose::docker::Container;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::upload::{self, BodySource};
use crate::failure::{CommandFailure, Result};

const AS_ROOT: &str = "run this command as root on the Docker host, while Docker runs";

/// Runs a command with fixed `words` for some objects. Returns its output.
pub(super) fn run(words: &str, objects: &[&str]) -> Result<String> {
    let failed = |why: &str| {
        CommandFailure::local_with_hint(
            format!("`docker {words}` has failed: {}", why.trim()),
            AS_ROOT,
        )
    };
    let output =
        Command::new("docker").args(words.split(' ')).args(objects).process_group(0).output();
    let output = output.map_err(|error| failed(&error.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(&String::from_utf8_lossy(&output.stderr))),
    }
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text)
        .map_err(|it| CommandFailure::local(format!("cannot read the output of `docker`: {it}")))
}

/// Returns the descriptions of containers, images, volumes or networks, in the order of their names.
pub(super) fn inspect<'a, T: DeserializeOwned>(
    kind: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<T>> {
    let names = Vec::from_iter(names);
    if names.is_empty() { Ok(Vec::new()) } else { parse(&run(&format!("{kind} inspect"), &names)?) }
}

fn inspect_one(kind: &str, name: &str) -> Result<Value> {
    Ok(inspect(kind, [name].into_iter())?.pop().unwrap_or_default())
}

pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Fails unless this process can read the files of Docker, with the owners that containers see.
pub(super) fn require_local() -> Result<()> {
    let info: Value = parse(&run("info --format", &["{{json .}}"])?)?;
    let (options, root) = (info["SecurityOptions"].to_string(), info["DockerRootDir"].as_str());
    let has = |name| root.is_some_and(|it| Path::new(it).join(name).read_dir().is_ok());
    let why = if options.contains("name=rootless") || options.contains("name=userns") {
        "cannot import from a Docker with user namespaces: its files have other owners than its containers see"
    } else if has("overlay-containers") || info.pointer("/store/graphRoot").is_some() {
        "cannot import from Podman: `import` supports only Docker"
    } else if has("containers") && info["Name"] == host_name() {
        return Ok(());
    } else if rustix::process::geteuid().is_root() {
        "cannot read the data of Docker: it runs on another machine, or in a virtual one"
    } else {
        let message = "cannot read the data of Docker on this machine";
        return Err(CommandFailure::local_with_hint(message, AS_ROOT));
    };
    Err(CommandFailure::local_with_hint(why, "see docs/move-in.md#without-import"))
}

/// Returns all containers, except those that `docker compose run` has left.
pub(super) fn containers() -> Result<Vec<Container>> {
    let mut all: Vec<Container> = inspect("container", run("ps --all --quiet", &[])?.lines())?;
    all.retain(|it| it.is_running() || !it.is_one_off());
    all.sort_by(|one, other| one.name().cmp(other.name()));
    Ok(all)
}

/// Adds what containers have from their images and volumes.
pub(super) fn complete(containers: &mut [Container]) -> Result<()> {
    let names = containers.iter().flat_map(|it| &it.mounts).filter_map(|it| it.name.as_deref());
    let volumes: Vec<Value> = inspect("volume", names)?;
    for container in containers {
        let mut image = inspect_one("image", &container.image);
        if image.is_err() {
            container.image = rebuilt_image(container)?;
            image = inspect_one("image", &container.image);
        }
        container.defaults = image?["Config"].take();
        for mount in &mut container.mounts {
            let Some(volume) =
                volumes.iter().find(|it| it["Name"].as_str() == mount.name.as_deref())
            else {
                continue;
            };
            // Docker unmounts such a volume when its last container stops.
            let [device, flags] =
                ["device", "o"].map(|it| volume["Options"][it].as_str().unwrap_or_default());
            if volume["Driver"] != "local" || !device.is_empty() {
                mount.source = if flags.contains("bind") { device } else { "" }.to_owned();
            }
        }
    }
    Ok(())
}

/// Returns the image that has replaced that of a container, if both have the same content. With the containerd store,
/// each build has a new id, and Docker forgets the old one while the container keeps running.
fn rebuilt_image(container: &Container) -> Result<String> {
    let (name, tag) = (container.name(), container.image_name());
    let running = inspect_one("container", &container.id)?["ImageManifestDescriptor"].take();
    let parts = ["os", "architecture", "variant"].map(|it| running["platform"][it].as_str());
    let platform = Vec::from_iter(parts.into_iter().flatten()).join("/");
    let same = || {
        let id = inspect_one("image", tag).ok()?["Id"].as_str()?.to_owned();
        let manifest = run("image inspect --format {{.Id}} --platform", &[&platform, &id]).ok()?;
        (running["digest"] == manifest.trim()).then_some(id)
    };
    same().ok_or_else(|| {
        CommandFailure::local_with_hint(
            format!("Docker no longer has the image of container {name}"),
            "copy its files outside volumes with `docker cp`, then run `docker compose up -d --force-recreate`",
        )
    })
}

/// Fails if a bound path was moved, replaced or deleted while its container runs. The stop could lose the last copy.
#[cfg(target_os = "linux")]
pub(super) fn require_same_files(container: &Container) -> Result<()> {
    use rustix::fs::{Mode, OFlags, ResolveFlags, Stat, fstat, open, openat2, stat};
    let Some(root) = container.pid().map(|pid| format!("/proc/{pid}/root")) else { return Ok(()) };
    let (identity, flags) = (|it: Stat| (it.st_dev, it.st_ino), OFlags::PATH | OFlags::CLOEXEC);
    for mount in container.mounts.iter().filter(|it| it.name.is_none() && it.has_data()) {
        let (name, source, target) = (container.name(), &mount.source, &mount.destination);
        let inside = open(&root, flags, Mode::empty())
            .and_then(|root| openat2(root, target, flags, Mode::empty(), ResolveFlags::IN_ROOT));
        if inside.and_then(fstat).is_ok_and(|it| stat(source).map(identity) != Ok(identity(it))) {
            return Err(CommandFailure::local_with_hint(
                format!(
                    "`{source}` was moved, replaced or deleted, and container {name} still uses the old one"
                ),
                format!(
                    "if you need the old one, copy it back from `{root}{target}`. Then run `docker restart {name}`"
                ),
            ));
        }
    }
    Ok(())
}

/// Returns the archive of an image as a request body, when its first bytes are ready. Docker can need minutes for
/// them, and a node ends a silent upload.
pub(super) fn save(image: &str) -> BodySource {
    let image = image.to_owned();
    let start = move || {
        let mut child =
            Command::new("docker").args(["save", &image]).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = io::BufReader::with_capacity(256 << 10, output);
        output.fill_buf()?;
        io::Result::Ok((child, output))
    };
    let first = Mutex::new(Some(start()));
    upload::written(Arc::default(), move |mut out| {
        let first = first.lock().ok().and_then(|mut it| it.take());
        let (mut child, mut output) = first.unwrap_or_else(&start)?;
        let copied = io::copy(&mut output, &mut out);
        drop(output);
        match child.wait()?.success() {
            true => copied.map(drop),
            false => Err(io::Error::other("`docker save` has failed")),
        }
    })
}
