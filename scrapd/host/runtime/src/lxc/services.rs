//! Reads the states of services from a container's init, and controls them. All output of a grain is untrusted.

use std::time::Duration;

use scrap_host_os::processes::Process;
use scrap_schema::id::GrainId;
use serde::Deserialize;

use super::{Containers, rootfs, supervisor};
use crate::keepers::exec::ANSWER;
use crate::keepers::{blocking, blocking_step};
use crate::{Activity, CauseResult, RuntimeCause, ServiceAction, ServiceState};

/// Reads the states of all runit services, in every folder where distributions have them.
const RUNIT_SCRIPT: &str = "for service in /etc/service/* /var/service/* /run/runit/service/*; do
  [ ! -d \"$service\" ] || set -- \"$@\" \"$service\"
done
[ $# = 0 ] || exec sv status \"$@\"";
/// Applies the verb `$2` to the OpenRC service `$1`. Without output, because a service that kept the pipe would end
/// when it is closed.
const OPENRC_CONTROL: &str = "exec rc-service \"$1\" \"$2\" >/dev/null 2>&1";
/// Applies the verb `$2` to the runit service `$1`, in the first folder that has it, or with the start script of its
/// package. Without output for the same reason.
const RUNIT_CONTROL: &str = "exec >/dev/null 2>&1
for folder in /etc/service /var/service /run/runit/service; do
  [ ! -d \"$folder/$1\" ] || exec sv -w 60 \"$2\" \"$folder/$1\"
done
exec \"/etc/init.d/$1\" \"$2\"";
/// Maximum number of characters in the reason for a failed action.
const REASON_MAX: usize = 500;
/// Maximum number of services that are reported.
const SERVICES_MAX: usize = 1000;

/// The program that controls the services of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InitTool {
    Supervisor,
    Systemd,
    OpenRc,
    Runit,
}

/// Returns the first of these programs that is installed in a container.
async fn find_tool(init: Process) -> Option<InitTool> {
    let programs = [
        // First, because an application has the programs of its node.
        (supervisor::PROGRAM, InitTool::Supervisor),
        ("systemctl", InitTool::Systemd),
        ("rc-status", InitTool::OpenRc),
        ("sv", InitTool::Runit),
    ];
    let is_installed = move |program: &str| rootfs::find_program(init, program).is_ok();
    let find = move || Ok(programs.into_iter().find(|(program, _)| is_installed(program)));
    blocking(find).await.ok().flatten().map(|(_, tool)| tool)
}

/// An entry of `systemctl list-units --output=json`.
#[derive(Debug, Deserialize)]
struct SystemdUnit {
    unit: String,
    #[serde(default)]
    load: String,
    active: String,
    sub: String,
}

/// Parses the bytes as output of a program in a grain. For fuzz tests.
pub fn parse_output(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ =
        (parse_systemd(&text), parse_openrc(&text), parse_runit(&text), supervisor::parse(&text));
}

fn parse_systemd(text: &str) -> Option<Vec<ServiceState>> {
    let units: Vec<SystemdUnit> = serde_json::from_str(text).ok()?;
    let state = |unit: SystemdUnit| {
        let activity = match unit.active.as_str() {
            "active" => Activity::Active,
            "activating" | "deactivating" | "reloading" => Activity::Changing,
            "failed" => Activity::Failed,
            _ => Activity::Inactive,
        };
        ServiceState::new(&unit.unit, activity, &format!("{} ({})", unit.active, unit.sub))
    };
    // systemd also lists units that are not installed, if another one names them.
    let exists = |unit: &SystemdUnit| unit.load != "not-found" || unit.active != "inactive";
    Some(units.into_iter().filter(exists).map(state).collect())
}

/// Parses the output of `rc-status --all --format ini`, with lines such as `sshd = started`.
fn parse_openrc(text: &str) -> Vec<ServiceState> {
    let lines = text.lines().filter_map(|line| line.split_once('='));
    let state = |(name, words): (&str, &str)| {
        let words = words.trim();
        let activity = match words.split(' ').next().unwrap_or_default() {
            "started" => Activity::Active,
            "starting" | "stopping" => Activity::Changing,
            "crashed" | "failed" => Activity::Failed,
            _ => Activity::Inactive,
        };
        ServiceState::new(name.trim(), activity, words)
    };
    lines.map(state).collect()
}

/// Parses the output of `sv status`, with lines such as `run: /etc/service/nginx: (pid 33) 12s`. Each begins with the
/// state. If a service is down, the end of the line shows whether it will be started again.
fn parse_runit(text: &str) -> Vec<ServiceState> {
    let state = |line: &str| {
        let (word, rest) = line.split_once(": ")?;
        let (folder, more) = rest.split_once(": ")?;
        // The state of a service's logger follows after a semicolon.
        let status = more.split(';').next().unwrap_or_default().trim();
        let activity = match word {
            "run" => Activity::Active,
            "finish" => Activity::Changing,
            "down" if status.contains("want up") => Activity::Changing,
            "fail" | "warning" => Activity::Failed,
            _ => Activity::Inactive,
        };
        let name = folder.rsplit('/').next().unwrap_or(folder);
        // Omits the duration of the state, which differs with every call.
        let why = match status.split_once(", ") {
            Some((_, why)) => why,
            None if activity == Activity::Failed => status,
            None => "",
        };
        let words = if why.is_empty() { word.to_owned() } else { format!("{word} ({why})") };
        Some(ServiceState::new(name, activity, &words))
    };
    text.lines().filter_map(state).collect()
}

impl Containers {
    /// Runs the tool of the container's init. Returns no services if there is none.
    pub(super) async fn list_services(
        &self,
        grain: GrainId,
    ) -> Result<Vec<ServiceState>, RuntimeCause> {
        const SYSTEMD: [&str; 8] = [
            "systemctl",
            "list-units",
            "--type=service",
            "--all",
            "--no-pager",
            "--plain",
            "--full",
            "--output=json",
        ];
        const OPENRC: [&str; 4] = ["rc-status", "--all", "--format", "ini"];
        const RUNIT: [&str; 3] = ["sh", "-c", RUNIT_SCRIPT];
        let (_, init) = self.unfrozen_init(grain).await?;
        let mut services = match find_tool(init).await {
            Some(InitTool::Supervisor) => {
                let read = move || supervisor::read_states(init);
                blocking_step("cannot read the status of its supervisor", read).await?
            }
            Some(InitTool::Systemd) => {
                let (succeeded, text) = self.run_within(ANSWER, grain, &SYSTEMD).await?;
                // Fails if systemd is installed but is not the init.
                parse_systemd(&text).filter(|_| succeeded).unwrap_or_default()
            }
            Some(InitTool::OpenRc) => {
                let (succeeded, text) = self.run_within(ANSWER, grain, &OPENRC).await?;
                if succeeded { parse_openrc(&text) } else { Vec::new() }
            }
            // The exit status is the number of services that are not running.
            Some(InitTool::Runit) => parse_runit(&self.run_within(ANSWER, grain, &RUNIT).await?.1),
            None => Vec::new(),
        };
        services.truncate(SERVICES_MAX);
        services.sort_by(|one, other| one.name.cmp(&other.name));
        services.dedup_by(|one, other| one.name == other.name);
        Ok(services)
    }

    /// Starts, stops or restarts a service with the tool of the container's init.
    pub(super) async fn control_by_init(
        &self,
        grain: GrainId,
        service: &str,
        action: ServiceAction,
        limit: Duration,
    ) -> CauseResult<()> {
        let (_, init) = self.unfrozen_init(grain).await?;
        let (tool, verb) = (find_tool(init).await, action.verb());
        let command = match tool {
            Some(InitTool::Supervisor) => vec![supervisor::PROGRAM, "service", verb, service],
            Some(InitTool::Systemd) => vec!["systemctl", verb, service],
            Some(InitTool::OpenRc) => vec!["sh", "-c", OPENRC_CONTROL, "sh", service, verb],
            Some(InitTool::Runit) => vec!["sh", "-c", RUNIT_CONTROL, "sh", service, verb],
            None => {
                return Err(RuntimeCause::NotPossible {
                    what: "the init of the grain has no tool that controls services",
                    hint: "use a template with systemd, OpenRC or runit",
                });
            }
        };
        let (succeeded, text) = self.run_within(limit, grain, &command).await?;
        if succeeded {
            return Ok(());
        }
        if let Some(why) = text.lines().next().filter(|_| tool == Some(InitTool::Supervisor)) {
            return Err(RuntimeCause::NotReady {
                what: why.chars().filter(|it| !it.is_control()).take(REASON_MAX).collect(),
                hint: "see `scrapctl services GRAIN` and `scrapctl logs GRAIN`".to_owned(),
            });
        }
        Err(RuntimeCause::NotReady {
            what: "the init of the grain reports an error".to_owned(),
            hint: "`scrapctl services GRAIN` shows its services, and their logs are in the grain"
                .to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_output_is_parsed() {
        let text = r#"[{"unit":"ssh.service","load":"loaded","active":"active","sub":"running","description":"x"},
            {"unit":"connman.service","load":"not-found","active":"inactive","sub":"dead","description":"z"},
            {"unit":"b.service","load":"loaded","active":"failed","sub":"failed","description":"y"}]"#;
        let services = parse_systemd(text).unwrap();
        let names: Vec<_> = services.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["ssh.service", "b.service"]);
        assert_eq!(
            (services[0].activity, services[0].words.as_str()),
            (Activity::Active, "active (running)")
        );
        assert_eq!(services[1].activity, Activity::Failed);
        assert_eq!(parse_systemd("System has not been booted with systemd"), None);
    }

    #[test]
    fn openrc_output_is_parsed() {
        let services = parse_openrc("[default]\nsshd =  started\ncron = crashed\nodd\n");
        let all: Vec<_> = services.iter().map(|one| (one.name.as_str(), one.activity)).collect();
        assert_eq!(all, [("sshd", Activity::Active), ("cron", Activity::Failed)]);
    }

    #[test]
    fn runit_output_is_parsed() {
        let services = parse_runit(
            "run: /etc/service/nginx: (pid 33) 12s; run: log: (pid 32) 12s\n\
             down: /etc/service/a: 0s, normally up, want up\n\
             down: /etc/service/b: 7s, normally up\n\
             finish: /etc/service/c: (pid 9) 1s\n\
             fail: /etc/service/d: unable to change to service directory: file does not exist\nodd\n",
        );
        let all: Vec<_> = services.iter().map(|one| (one.name.as_str(), one.activity)).collect();
        assert_eq!(
            all,
            [
                ("nginx", Activity::Active),
                ("a", Activity::Changing),
                ("b", Activity::Inactive),
                ("c", Activity::Changing),
                ("d", Activity::Failed)
            ]
        );
        let words: Vec<_> = services.iter().map(|one| one.words.as_str()).collect();
        let failed = "fail (unable to change to service directory: file does not exist)";
        assert_eq!(
            words,
            ["run", "down (normally up, want up)", "down (normally up)", "finish", failed]
        );
    }
}
