//! Detects whether packages or the base system of a jail are being changed. It reads only the process table of the
//! host.

use scrap_host_os::{processes, sys};
use scrap_schema::id::GrainId;

use super::Jails;
use crate::CauseResult;
use crate::keepers::{blocking, io_cause};

const PROGRAMS: [&str; 3] = ["pkg", "pkg-static", "freebsd-update"];
/// The commands of these programs that change installed files.
const CHANGES: [&str; 7] =
    ["add", "autoremove", "delete", "install", "remove", "rollback", "upgrade"];

impl Jails {
    /// Returns whether `pkg` or `freebsd-update` is changing the jail.
    pub(super) async fn runs_installer(&self, grain: GrainId) -> CauseResult<bool> {
        let name = self.keepers.running_scope(grain).await?.group;
        let found = blocking(move || {
            let pids = processes::jail_members(&name)?.into_iter().map(|it| it.pid.unsigned_abs());
            // A process can end meanwhile.
            let mut commands = pids.filter_map(|pid| sys::process::arguments(pid).ok());
            Ok(commands.any(|command| is_installer(&String::from_utf8_lossy(&command))))
        });
        found.await.map_err(|error| io_cause("cannot read its processes", error))
    }
}

/// Evaluates a command line whose words end with a zero. The path of a script follows that of its interpreter.
fn is_installer(command: &str) -> bool {
    let mut words = command.split('\0');
    let (first, second) = (words.next(), words.clone().next().filter(|it| it.contains('/')));
    let mut names = first.into_iter().chain(second).filter_map(|path| path.rsplit('/').next());
    names.any(|name| PROGRAMS.contains(&name)) && words.any(|word| CHANGES.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_change_files_are_installers() {
        for (command, expected) in [
            ("pkg upgrade -y", true),
            ("/usr/local/sbin/pkg-static -o DEBUG_LEVEL=1 install nginx", true),
            ("/bin/sh /usr/sbin/freebsd-update fetch install", true),
            ("/bin/sh /usr/sbin/freebsd-update cron", false),
            ("pkg audit -F", false),
            ("man pkg upgrade", false),
            ("", false),
        ] {
            assert_eq!(is_installer(&command.replace(' ', "\0")), expected, "{command}");
        }
    }
}
