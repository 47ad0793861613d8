//! Reads the states of the rc.d services of a jail, and controls them. All output of a grain is untrusted.

use std::process::Stdio;
use std::time::Duration;

use scrap_schema::id::GrainId;

use super::Jails;
use super::inside::Task;
use crate::{Activity, CauseResult, RuntimeCause, ServiceAction, ServiceState};

const SERVICE: &str = "/usr/sbin/service";
/// Prints the state and the path of each enabled service. A script that runs only once has no command `status`, or
/// nothing to stop. `newsyslog` is enabled by default, and reports that its program does not run.
const STATUS_SCRIPT: &str = r#"for script in $(service -e); do
  if text=$(service "${script##*/}" status 2>&1); then state=running; else
    case $text$(cat "$script") in
      *': unknown directive '* | *stop_cmd=:* | *stop_cmd=[\"\']:[\"\']*) state=enabled ;;
      *) state=stopped ;;
    esac
  fi
  echo "$state $script"
done"#;
/// Applies the verb `$2` to the service `$1`. Without output, because a service that kept the pipe would end when it is
/// closed.
const CONTROL_SCRIPT: &str = r#"exec service "$1" "$2" >/dev/null 2>&1"#;
/// Time limit for the states of all services. Each one needs a shell that reads all of rc.subr.
const STATUS_LIMIT: Duration = Duration::from_secs(30);
/// Maximum number of services that are reported.
const SERVICES_MAX: usize = 1000;

fn parse_states(text: &str) -> Vec<ServiceState> {
    let state = |line: &str| {
        let (state, script) = line.split_once(' ')?;
        let (activity, words) = match state {
            "running" => (Activity::Active, "running"),
            "enabled" => (Activity::Active, "enabled (has no status)"),
            "stopped" => (Activity::Failed, "enabled, but not running"),
            _ => return None,
        };
        Some(ServiceState::new(script.rsplit('/').next()?, activity, words))
    };
    let mut services: Vec<_> = text.lines().filter_map(state).take(SERVICES_MAX).collect();
    services.sort_by(|one, other| one.name.cmp(&other.name));
    services.dedup_by(|one, other| one.name == other.name);
    services
}

fn failed() -> RuntimeCause {
    RuntimeCause::NotReady {
        what: "`service` reports an error in the grain".to_owned(),
        hint: "run it in `scrapctl shell GRAIN` to see the reason".to_owned(),
    }
}

impl Jails {
    async fn has_rc_scripts(&self, grain: GrainId) -> CauseResult<bool> {
        self.keepers.running_record(grain).await?;
        Ok(self.run_helper(grain, &Task::Find(SERVICE.to_owned()), Stdio::null()).await?.is_ok())
    }

    /// Returns the enabled services, or none if the jail has no rc scripts.
    pub(super) async fn list_services(&self, grain: GrainId) -> CauseResult<Vec<ServiceState>> {
        if !self.has_rc_scripts(grain).await? {
            return Ok(Vec::new());
        }
        let (succeeded, text) =
            self.run_within(STATUS_LIMIT, grain, &["/bin/sh", "-c", STATUS_SCRIPT]).await?;
        if succeeded { Ok(parse_states(&text)) } else { Err(failed()) }
    }

    pub(super) async fn control_by_script(
        &self,
        grain: GrainId,
        service: &str,
        action: ServiceAction,
        limit: Duration,
    ) -> CauseResult<()> {
        if !self.has_rc_scripts(grain).await? {
            return Err(RuntimeCause::NotPossible {
                what: "the grain has no rc scripts",
                hint: "leave out `--service` to start, stop or restart the whole grain",
            });
        }
        let command = ["/bin/sh", "-c", CONTROL_SCRIPT, "sh", service, action.verb()];
        let (succeeded, _) = self.run_within(limit, grain, &command).await?;
        if succeeded { Ok(()) } else { Err(failed()) }
    }
}
