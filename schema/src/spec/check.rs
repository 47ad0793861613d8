//! Validates specs beyond the types of their fields. Manifests and API bodies use the same checks.
//!
//! A spec is rejected if it can never work, if it would fail only when it is needed, such as in a failover, or if a
//! value exceeds its limit.

use std::collections::BTreeMap;

use crate::fence::{FenceProtocol, FenceSpec};
use crate::problem::FieldError;
use crate::spec::{
    FailoverMode, GrainDocument, GrainSpec, IDS_DEFAULT, IDS_MAX, Labels, NodeSpec, Placement,
    Policy, Replicate, Resources, SnapshotRetention, Template,
};
use crate::strict::{Faults, PathSegment, Validate, pointer, truncate};
use crate::unit::{Bytes, MilliCpu, Span};

mod backup;
mod health;
mod network;
mod route;
mod shared;
mod sync;
mod tunnel;

const LABELS_MAX: usize = 64;
const LABEL_LENGTH_MAX: usize = 63;
const VARIABLE_LENGTH_MAX: usize = 255;
const ENV_ENTRIES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 64 << 10;
const APART_MAX: usize = 16;
const SECRETS_MAX: usize = 32;
const MEMORY_MIN: Bytes = Bytes(4 << 20);
const DISK_MIN: Bytes = Bytes(1 << 20);
const CPU_MIN: MilliCpu = MilliCpu(10);
const CPU_MAX: MilliCpu = MilliCpu(1024 * 1000);
const PIDS_MIN: u32 = 16;
const PIDS_MAX: u32 = 4_194_304;
const RECORD_MIN: Bytes = Bytes(4 << 10);
const RECORD_MAX: Bytes = Bytes(128 << 10);
const STOP_TIMEOUT_MAX: Span = Span::from_secs(600);
const REPLICATE_EVERY_MIN: Span = Span::from_secs(1);
const COPIES_MAX: usize = 8;
const KEEP_MAX: u32 = 10_000;
const FENCE_TIMEOUT_MIN: Span = Span::from_secs(1);
const FENCE_TIMEOUT_MAX: Span = Span::from_secs(300);

const NAME_A_PROGRAM: &str = "write the program first, then its arguments";

impl Validate for GrainSpec {
    fn find_faults(&self, faults: &mut Faults) {
        GrainDocument::from(self.clone()).find_faults(faults);
    }
}

impl Validate for GrainDocument {
    fn find_faults(&self, faults: &mut Faults) {
        if self.template == Template::Volume || self.adopt.is_some() {
            return self.stored_volume(faults);
        }
        if self.pool.is_some() {
            let hint = "remove it, and mount a volume that has this `pool`";
            faults.add_with_hint("/pool", "a grain is always in the main pool of its node", hint);
        }
        self.program(faults);
        faults.part_with("/env", |faults| environment(&self.env, faults));
        let twice = self.secrets.iter().take(SECRETS_MAX).enumerate();
        let mut twice =
            twice.filter(|(at, name)| self.secrets.iter().take(*at).any(|it| it == *name));
        if let Some((at, name)) = twice.next() {
            let detail = format!("secret `{name}` is listed twice");
            faults.add(format!("/secrets/{at}"), detail);
        }
        if self.secrets.len() > SECRETS_MAX {
            let detail = format!("a grain can have at most {SECRETS_MAX} secrets");
            faults.add("/secrets", detail);
        }
        faults.part_with("/resources", |faults| self.resources.check(self.app.is_some(), faults));
        if self.resources.ids.is_some() && !self.template.is_isolated() {
            let detail = "a grain of the template `process` has no user ids of its own";
            let hint = "remove it: the program runs as the user of `scrapd`";
            faults.add_with_hint("/resources/ids", detail, hint);
        }
        self.addresses(faults);
        self.shared(faults);
        self.routes(faults);
        if let Some(tunnel) = &self.tunnel {
            faults.part_with("/tunnel", |own| self.tunnel_faults(tunnel, own));
        }
        faults.part("/health", &self.health);
        self.services(faults);
        if let Some(backup) = &self.backup {
            faults.part("/backup/preSnapshot", &backup.pre_snapshot);
        }
        faults.part("/place", &self.placement);
        if self.stop.timeout > STOP_TIMEOUT_MAX {
            let detail = format!("{} is too long for a stop", self.stop.timeout);
            let hint = format!("use at most {STOP_TIMEOUT_MAX}");
            faults.add_with_hint("/stop/timeout", detail, hint);
        }
    }
}

impl GrainDocument {
    fn program(&self, faults: &mut Faults) {
        faults.part("/app", &self.app);
        if self.app.is_none() && self.template == Template::Oci {
            let hint = "add it, or name another template, such as `process`";
            return faults.add_with_hint("/template", "the template `OCI` needs an `app`", hint);
        }
        if self.app.is_some() && self.template != Template::Oci {
            let hint = "remove `template` for an application, or else `app`";
            faults.add_with_hint("/template", "a grain has either a template or an `app`", hint);
        }
        match (&self.template, self.command.first()) {
            (Template::Oci, Some(_)) => {
                let detail = "an application has no command of its own";
                faults.add_with_hint("/command", detail, "move it to a service in `app.services`");
            }
            // The template has its own init.
            (Template::Named(_) | Template::Oci, None) | (Template::Volume, _) => {}
            (Template::Process, None) => {
                let detail = "a grain of the template `process` needs a command";
                let hint = "name the program: `command: [/usr/bin/caddy, run]`, or `scrapctl launch process NAME -- /usr/bin/caddy run`";
                faults.add_with_hint("/command", detail, hint);
            }
            (Template::Named(_) | Template::Process, Some(_)) => {
                arguments(&self.command, faults);
            }
        }
    }
}

/// Adds the errors in a program and its arguments.
fn arguments(command: &[String], faults: &mut Faults) {
    if command.first().is_some_and(String::is_empty) {
        let detail = "the name of the program is empty";
        faults.add_with_hint("/command/0", detail, NAME_A_PROGRAM);
    }
    for (index, argument) in command.iter().enumerate() {
        no_nul(&format!("/command/{index}"), argument, faults);
    }
    if command.iter().map(String::len).sum::<usize>() > TEXT_BYTES_MAX {
        let detail = format!("the command is longer than {}", Bytes(TEXT_BYTES_MAX as u64));
        faults.add("/command", detail);
    }
}

/// Returns the errors in a program that is to run inside a grain, at `/command` and `/env`.
#[must_use]
pub fn validate_program(command: &[String], env: &BTreeMap<String, String>) -> Vec<FieldError> {
    Faults::collect(|faults| {
        arguments(command, faults);
        faults.require(!command.is_empty(), "/command", "the command is empty", NAME_A_PROGRAM);
        faults.part_with("/env", |faults| environment(env, faults));
    })
}

/// Adds the errors in the environment of a program: each at `/<variable>`, or at the root for the whole environment.
fn environment(env: &BTreeMap<String, String>, faults: &mut Faults) {
    let hint = "store the values in a file of the grain";
    if env.len() > ENV_ENTRIES_MAX {
        let detail = format!("{} variables exceed the limit of {ENV_ENTRIES_MAX}", env.len());
        faults.add_with_hint("", detail, hint);
    }
    if env.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > TEXT_BYTES_MAX {
        let detail = format!("the environment is larger than {}", Bytes(TEXT_BYTES_MAX as u64));
        faults.add_with_hint("", detail, hint);
    }
    for (name, value) in env {
        let at = pointer(&[PathSegment::Key(name.clone())]);
        if let Some(reason) = bad_variable(name) {
            let detail = format!("`{}` is not a name for a variable: {reason}", truncate(name));
            let hint = "choose another name: letters, digits and `_`, such as `PORT`";
            faults.add_with_hint(&at, detail, hint);
        }
        no_nul(&at, value, faults);
    }
}

fn bad_variable(name: &str) -> Option<&'static str> {
    let mut bytes = name.bytes();
    if name.len() > VARIABLE_LENGTH_MAX {
        return Some("it is longer than 255 characters");
    }
    match bytes.next() {
        None => return Some("it is empty"),
        Some(b'A'..=b'Z' | b'a'..=b'z' | b'_') => {}
        Some(_) => return Some("it must begin with a letter or `_`"),
    }
    if !bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Some("only letters, digits and `_` are allowed");
    }
    name.starts_with("SCRAP_").then_some("names that begin with `SCRAP_` are set by scrapd")
}

fn no_nul(at: &str, text: &str, faults: &mut Faults) {
    let hint = "remove it: arguments and variables cannot contain NUL";
    faults.require(!text.contains('\0'), at, "the text contains a NUL character", hint);
}

impl Resources {
    /// Adds the errors. Zero stands for `auto`, which needs an application.
    fn check(&self, is_app: bool, faults: &mut Faults) {
        let mut add = |at: &str, value: u64, detail: String| match (value, is_app) {
            (0, true) => (),
            (0, false) => faults.add_with_hint(at, detail, "only an application can have `auto`"),
            _ => faults.add(at, detail),
        };
        if self.cpu < CPU_MIN || self.cpu > CPU_MAX {
            let detail = format!("{} cores are not between {CPU_MIN} and {CPU_MAX}", self.cpu);
            add("/cpu", self.cpu.0, detail);
        }
        for (at, what, size, least) in
            [("/memory", "memory", self.memory, MEMORY_MIN), ("/disk", "disk", self.disk, DISK_MIN)]
        {
            if size < least {
                add(at, size.0, format!("{size} of {what} is less than the minimum of {least}"));
            }
        }
        if let Some(pids) = self.pids.filter(|pids| *pids < PIDS_MIN || *pids > PIDS_MAX) {
            let detail = format!("{pids} processes are not between {PIDS_MIN} and {PIDS_MAX}");
            faults.add("/pids", detail);
        }
        if let Some(ids) = self.ids.filter(|ids| !(IDS_DEFAULT..=IDS_MAX).contains(ids)) {
            let detail = format!("{ids} user ids are not between {IDS_DEFAULT} and {IDS_MAX}");
            faults.add("/ids", detail);
        }
        if let Some(reserve) =
            self.reserve.filter(|reserve| self.disk.0 > 0 && *reserve > self.disk)
        {
            let detail = format!("{reserve} is more than `disk`, which is {}", self.disk);
            let hint = "increase `disk`, or reduce `reserve`";
            faults.add_with_hint("/reserve", detail, hint);
        }
        if let Some(size) = self.record_size {
            let sound = size.0.is_power_of_two() && (RECORD_MIN..=RECORD_MAX).contains(&size);
            if !sound {
                let detail = format!("a block size of {size} is not supported");
                let hint = "use 4KiB, 8KiB, 16KiB, 32KiB, 64KiB or 128KiB";
                faults.add_with_hint("/recordSize", detail, hint);
            }
        }
    }
}

impl Validate for Placement {
    fn find_faults(&self, faults: &mut Faults) {
        faults.add_below("/require", validate_labels(&self.require));
        faults.limit_count("/apartFrom", self.apart_from.len(), "sets of labels", APART_MAX);
        for (index, labels) in self.apart_from.iter().enumerate() {
            let at = format!("/apartFrom/{index}");
            if labels.is_empty() {
                let hint = "add at least one label, such as {app: mail}";
                faults.add_with_hint(&at, "a set without labels matches every grain", hint);
            }
            faults.add_below(&at, validate_labels(labels));
        }
    }
}

impl Validate for Policy {
    fn find_faults(&self, faults: &mut Faults) {
        faults.part("/replicate", &self.replicate);
        let (every, loss) = (self.replicate.every, self.failover.max_data_loss);
        let promotes = match self.failover.mode {
            FailoverMode::Auto => self.replicate.copies > 0,
            FailoverMode::Manual => false,
        };
        // The limit does not apply to a synchronous copy.
        if promotes && loss < every && !self.replicate.is_sync() {
            let detail = format!(
                "copies are made every {every}, so after a failure of the owner the newest copy is usually older than {loss}, and the grain does not fail over"
            );
            let hint = format!("use at least {every} (`replicate.every`), better twice as much");
            faults.add_with_hint("/failover/maxDataLoss", detail, hint);
        }
        faults.part("/snapshots", &self.snapshots);
        faults.part("/backup", &self.backup);
        faults.part("/updates", &self.updates);
        faults.part("/availability", &self.availability);
    }
}

impl Validate for Replicate {
    fn find_faults(&self, faults: &mut Faults) {
        interval(self.every, REPLICATE_EVERY_MIN, faults);
        faults.limit_count("/copies", self.copies as usize, "copies", COPIES_MAX);
        sync::check(self, faults);
        if let Some(reason) = self.spread.as_deref().and_then(bad_key) {
            let detail = format!("this is not the key of a node's label: {reason}");
            faults.add_with_hint("/spread", detail, "for example `zone`");
        }
        if self.alert_after < self.every {
            let detail = format!(
                "copies are made every {}, so an alert after {} would never end",
                self.every, self.alert_after
            );
            let hint = "use several times `every`";
            faults.add_with_hint("/alertAfter", detail, hint);
        }
    }
}

fn interval(every: Span, least: Span, faults: &mut Faults) {
    if every < least {
        let detail = format!("an interval of {every} is shorter than the minimum of {least}");
        faults.add("/every", detail);
    }
}

impl Validate for SnapshotRetention {
    fn find_faults(&self, faults: &mut Faults) {
        let counts = [
            ("/keep-last", self.keep_last),
            ("/keep-hourly", self.keep_hourly),
            ("/keep-daily", self.keep_daily),
        ];
        for (at, count) in counts {
            faults.limit_count(at, count as usize, "snapshots", KEEP_MAX as usize);
        }
    }
}

impl Validate for NodeSpec {
    fn find_faults(&self, faults: &mut Faults) {
        // Destructured, so that a new field does not compile until it is handled here.
        let Self { cordoned: _, fence, streams } = self;
        faults.part("/fence", fence);
        faults.part("/streams", streams);
    }
}

impl Validate for FenceSpec {
    fn find_faults(&self, faults: &mut Faults) {
        let is_agent = self.program.as_str().starts_with("fence_");
        match self.protocol {
            // The folder of the fence agents contains other programs, too, and one of them could be a shell.
            FenceProtocol::Agent if !is_agent => {
                let detail = format!(
                    "`{}` is not a fence agent: the names of fence agents begin with `fence_`",
                    self.program
                );
                let hint = "for a program of your own, set `protocol: hook`";
                faults.add_with_hint("/program", detail, hint);
            }
            FenceProtocol::Agent | FenceProtocol::Hook => {}
        }
        if self.timeout < FENCE_TIMEOUT_MIN || self.timeout > FENCE_TIMEOUT_MAX {
            let detail = format!("{} is not a valid time limit for a power cut", self.timeout);
            let hint = format!("use {FENCE_TIMEOUT_MIN} to {FENCE_TIMEOUT_MAX}");
            faults.add_with_hint("/timeout", detail, hint);
        }
    }
}

/// Returns the errors in labels, each at `/<key>`.
#[must_use]
pub fn validate_labels(labels: &Labels) -> Vec<FieldError> {
    Faults::collect(|faults| {
        faults.limit_count("", labels.len(), "labels", LABELS_MAX);
        for (key, value) in labels {
            let at = pointer(&[PathSegment::Key(key.clone())]);
            if let Some(reason) = bad_key(key) {
                let detail = format!("`{}` is not a key for a label: {reason}", truncate(key));
                faults.add(&at, detail);
            }
            if let Some(reason) = bad_label(value) {
                let detail = format!("`{}` is not a value for a label: {reason}", truncate(value));
                let hint = "longer texts belong in `annotations`";
                faults.add_with_hint(at, detail, hint);
            }
        }
    })
}

/// Returns why a text cannot be the key of a label or annotation, or `None` if it can.
pub(crate) fn bad_key(key: &str) -> Option<&'static str> {
    if key.is_empty() { Some("it is empty") } else { bad_label(key) }
}

fn bad_label(text: &str) -> Option<&'static str> {
    let edge = |byte: Option<u8>| byte.is_none_or(|byte| byte.is_ascii_alphanumeric());
    if text.len() > LABEL_LENGTH_MAX {
        return Some("it is longer than 63 characters");
    }
    if !text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'/'))
    {
        return Some("only letters, digits and `-`, `_`, `.`, `/` are allowed");
    }
    let (first, last) = (text.bytes().next(), text.bytes().last());
    (!edge(first) || !edge(last)).then_some("it must begin and end with a letter or digit")
}

#[cfg(test)]
mod tests;
