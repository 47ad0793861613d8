//! Combines the configuration and the users of an image with the settings of its service.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use scrap_host_os::sys::Mounts;
use scrap_host_os::sys::files::open_in_root;
use scrap_schema::spec::app::Service;
use scrap_schema::unit::Span;
use serde::Deserialize;
use serde_json::Value;

use super::{Result, layers};
use crate::{IMAGES, PlannedImage};

/// Maximum number of bytes that are read of `passwd` and `group`.
const TABLE_MAX: u64 = 4 << 20;

pub(super) struct Image {
    /// The read-only files of the image.
    pub(super) files: PathBuf,
    /// The root of the service, which includes its writable layer.
    pub(super) root: PathBuf,
    pub(super) config: Config,
}

/// The object `config` of an image configuration. Builders write `null` for any of its values.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Config {
    user: Option<String>,
    pub(super) env: Option<Vec<String>>,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) cmd: Option<Vec<String>>,
    pub(super) working_dir: Option<String>,
    pub(super) stop_signal: Option<String>,
    pub(super) volumes: Option<BTreeMap<String, Value>>,
    exposed_ports: Option<BTreeMap<String, Value>>,
    healthcheck: Option<ImageCheck>,
    shell: Option<Vec<String>>,
}

/// Times are in nanoseconds. Zero stands for the default.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ImageCheck {
    test: Option<Vec<String>>,
    interval: Option<u64>,
    timeout: Option<u64>,
    start_period: Option<u64>,
    start_interval: Option<u64>,
    retries: Option<u32>,
}

/// The settings of a health check.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    pub(super) every: Duration,
    /// The interval during `grace`, until a check passes.
    pub(super) start_every: Duration,
    pub(super) timeout: Duration,
    pub(super) grace: Duration,
    pub(super) retries: u32,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) groups: Vec<u32>,
    pub(super) home: String,
}

/// Converts a span of the spec. The limit of a year prevents an overflow of instants.
pub(super) fn duration(span: Span) -> Duration {
    Duration::from_millis(span.ms()).min(Duration::from_secs(365 * 86_400))
}

impl Image {
    pub(super) fn new(service: &str, image: &PlannedImage) -> serde_json::Result<Self> {
        let config = Option::deserialize(image.config.get("config").unwrap_or(&Value::Null))?;
        let (files, root) = (Path::new(IMAGES).join(&image.root), layers::root_of(service));
        Ok(Self { files, root, config: config.unwrap_or_default() })
    }

    /// Returns the place of a file of the image. Resolves links as the service does.
    pub(super) fn resolve(&self, path: &str) -> Option<PathBuf> {
        resolve(&self.files, path)
    }

    /// Returns the place of a file in the root of the service.
    pub(super) fn resolve_in_root(&self, path: &str) -> Option<PathBuf> {
        resolve(&self.root, path)
    }

    /// Creates the directories above a mount point, to which crun would give the sticky bit. Removes an empty file where
    /// a directory is to be mounted, or the reverse. An earlier mount leaves one.
    pub(super) fn prepare_mount_point(&self, target: &str, is_folder: bool) {
        for (end, _) in target.match_indices('/').skip(1) {
            let (parent, name) =
                target.get(..end).and_then(|it| it.rsplit_once('/')).unwrap_or_default();
            let _exists =
                self.resolve_in_root(&format!("{parent}/")).map(|it| fs::create_dir(it.join(name)));
        }
        let Some(path) = self.resolve_in_root(target) else { return };
        let is_empty_file = path.metadata().is_ok_and(|it| it.is_file() && it.len() == 0);
        // Ignored: crun reports a mount point that it cannot use.
        drop(match is_folder {
            true if is_empty_file => fs::remove_file(path),
            true => Ok(()),
            false => fs::remove_dir(path),
        });
    }

    /// Returns the text of a regular file. Any other file is empty.
    fn table(&self, path: &str) -> String {
        let mut text = Vec::new();
        if let Some(Ok(file)) =
            self.resolve_in_root(path).filter(|path| path.is_file()).map(File::open)
        {
            let _ = file.take(TABLE_MAX).read_to_end(&mut text);
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Returns the account of `user`, or that of the service.
    pub(super) fn account(&self, service: &Service, user: Option<&str>) -> Result<Account> {
        let user = user.or(service.user.as_deref()).or(self.config.user.as_deref());
        let (users, groups) = (self.table("/etc/passwd"), self.table("/etc/group"));
        let account = find_account(&users, &groups, user.unwrap_or_default(), &service.groups)?;
        let highest = account.groups.iter().fold(account.user, |one, other| one.max(*other));
        if highest >= id_count() {
            let most = scrap_schema::spec::IDS_MAX;
            return Err(format!(
                "the grain has no user or group {highest}: set `user` to an id below {}, or create the grain with \
                 more `resources.ids` (at most {most})",
                id_count()
            ));
        }
        Ok(account)
    }

    /// Returns the user and the group of the service.
    pub(super) fn owner(&self, service: &Service) -> Result<(u32, u32)> {
        self.account(service, None).map(|account| (account.user, account.group))
    }

    /// Returns the TCP ports that the image declares.
    pub(super) fn declared_ports(&self) -> BTreeSet<u16> {
        let all = self.config.exposed_ports.iter().flat_map(BTreeMap::keys);
        all.filter_map(|port| port.trim_end_matches("/tcp").parse().ok()).collect()
    }

    /// Returns the command of the image's own health check. It is empty if there is none.
    pub(super) fn check_command(&self) -> Vec<String> {
        let test = self.config.healthcheck.as_ref().and_then(|check| check.test.as_deref());
        match test.unwrap_or_default().split_first() {
            Some((kind, words)) if kind == "CMD" => words.to_vec(),
            Some((kind, words)) if kind == "CMD-SHELL" => {
                let default = || vec!["/bin/sh".to_owned(), "-c".to_owned()];
                [self.config.shell.clone().unwrap_or_else(default), words.to_vec()].concat()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the settings of the health check of a service, if it has one.
    pub(super) fn timing(&self, service: &Service) -> Option<Timing> {
        let own = service.health.clone().unwrap_or_default();
        let image = self.config.healthcheck.clone().unwrap_or_default();
        let time = |own: Option<Span>, image: Option<u64>, default| {
            let image = image.map(|ns| Span::from_ms(ns / 1_000_000));
            let mut spans = own.into_iter().chain(image);
            duration(spans.find(|span| span.ms() > 0).unwrap_or(Span::from_secs(default)))
        };
        (!own.command.unwrap_or_else(|| self.check_command()).is_empty()).then(|| Timing {
            every: time(own.every, image.interval, 30),
            start_every: time(own.start_every, image.start_interval, 5),
            timeout: time(own.timeout, image.timeout, 30),
            grace: time(own.grace, image.start_period, 0),
            retries: own.retries.into_iter().chain(image.retries).find(|it| *it > 0).unwrap_or(3),
        })
    }
}

/// Returns the place of a path in a root. Resolves links as a program with this root does.
pub(super) fn resolve(root: &Path, path: &str) -> Option<PathBuf> {
    let (root, flags) = (File::open(root).ok()?, OFlags::PATH | OFlags::CLOEXEC);
    let file = open_in_root(root, path, flags, Mode::empty(), Mounts::Cross).ok()?;
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()
}

/// Returns the number of user and group ids of the grain.
pub(super) fn id_count() -> u32 {
    let map = fs::read_to_string("/proc/self/gid_map").unwrap_or_default();
    map.split_whitespace().nth(2).and_then(|count| count.parse().ok()).unwrap_or(1)
}

/// Returns the name, the id and the further fields of each line of `passwd` or `group`.
fn rows(table: &str) -> impl Iterator<Item = (&str, u32, Vec<&str>)> {
    table.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?, fields.collect()))
    })
}

/// Resolves `USER[:GROUP]` and further groups. A number needs no entry.
fn find_account(users: &str, groups: &str, text: &str, more: &[String]) -> Result<Account> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let user = if user.is_empty() { "0" } else { user };
    let id_in = |table, kind, text: &str| {
        let named = || rows(table).find(|(name, ..)| *name == text).map(|(_, id, _)| id);
        let id = text.parse().ok().or_else(named).or((text == "root").then_some(0));
        id.ok_or_else(|| format!("the image has no {kind} `{text}`: use a number"))
    };
    let id = id_in(users, "user", user)?;
    let entry = rows(users).find(|(name, ..)| *name == user);
    let entry = entry.or_else(|| rows(users).find(|(_, found, _)| *found == id));
    let (name, _, fields) = entry.unwrap_or_default();
    let mut all = Vec::new();
    let group = if group.is_empty() {
        let is_member = |list: &&str| !name.is_empty() && list.split(',').any(|it| it == name);
        all.extend(
            rows(groups).filter(|row| row.2.first().is_some_and(is_member)).map(|row| row.1),
        );
        fields.first().and_then(|id| id.parse().ok()).unwrap_or(0)
    } else {
        id_in(groups, "group", group)?
    };
    all.push(group);
    for name in more {
        all.push(id_in(groups, "group", name)?);
    }
    all.sort_unstable();
    all.dedup();
    let home = fields.get(2).filter(|home| !home.is_empty()).unwrap_or(&"/");
    Ok(Account { user: id, group, groups: all, home: (*home).to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_resolved_by_name_or_number() {
        let (users, groups) =
            ("odd\nwww:x:33:34::/srv:/x\n", "www:x:34:\nmail:x:8:a,www\nb:x:9:\n");
        for (text, expected) in [
            ("", (0, 0, vec![0, 9], "/")),
            ("root", (0, 0, vec![0, 9], "/")),
            ("www", (33, 34, vec![8, 9, 34], "/srv")),
            ("33:mail", (33, 8, vec![8, 9], "/srv")),
            ("70:71", (70, 71, vec![9, 71], "/")),
        ] {
            let found = find_account(users, groups, text, &["b".to_owned()]).unwrap();
            assert_eq!((found.user, found.group, found.groups, &*found.home), expected, "{text}");
        }
        let error = find_account("", "", "www", &[]).unwrap_err();
        assert_eq!(error, "the image has no user `www`: use a number");
    }
}
