//! Loads one AppArmor profile for all containers. LXC could generate a profile for each of them, as Debian configures
//! it. But then it compiles the profile at every start, which takes a quarter of a second on a fast machine.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use scrap_host_os::run;

/// Name of the profile. The profile of `lxc-start` only allows a change to names that begin with `lxc-`.
const PROFILE: &str = "lxc-container-scrap";
/// The rules of LXC, and permission for all mounts. systemd makes mounts for each service with a setting such as
/// `PrivateTmp=`. The kernel limits them to what is safe in a user namespace. The two families of sockets are also
/// denied here, because seccomp cannot see the family in the `socketcall` of 32-bit programs.
const TEXT: &str = "\
#include <tunables/global>
profile lxc-container-scrap flags=(attach_disconnected,mediate_deleted) {
  #include <abstractions/lxc/container-base>
  mount,
  pivot_root,
  deny network alg,
  deny network vsock,
}
";
/// The line of [`TEXT`] for the rules of LXC, and their file.
const BASE: (&str, &str) = (
    "#include <abstractions/lxc/container-base>",
    "/etc/apparmor.d/abstractions/lxc/container-base",
);
/// Profile that LXC loads. It denies the mounts of such services.
const STRICT_PROFILE: &str = "lxc-container-default-cgns";
/// List of the profiles that the kernel has loaded.
const PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
/// Timeout for the parser. Compiling the profile takes about a tenth of a second.
const LIMIT: Duration = Duration::from_secs(20);

/// Returns the profile for containers, or `None` if they run unconfined. Logs a warning if AppArmor or the profile is
/// missing, which grains can run without.
pub(super) async fn load_profile() -> Option<&'static str> {
    let loaded = match fs::read_to_string(PROFILES) {
        Ok(loaded) => loaded,
        Err(error) => {
            tracing::warn!(
                %error,
                "grains run without AppArmor, because {PROFILES} cannot be read; enable AppArmor on \
                 the kernel command line (`apparmor=1 security=apparmor`), and restart scrapd"
            );
            return None;
        }
    };
    let Err(error) = run_parser().await else { return Some(PROFILE) };
    let profile = loaded_profile(&loaded);
    tracing::warn!(
        %error,
        profile = profile.unwrap_or("unconfined"),
        "cannot load the AppArmor profile for containers, so services in them may fail that have \
         settings such as `PrivateTmp=`; install the packages `apparmor` and `lxc`, allow \
         CAP_MAC_ADMIN in the unit of scrapd, and restart it"
    );
    profile
}

/// Returns the best profile in the kernel's list.
fn loaded_profile(list: &str) -> Option<&'static str> {
    let is_loaded =
        |profile: &&str| list.lines().any(|line| line.split(' ').next() == Some(*profile));
    [PROFILE, STRICT_PROFILE].into_iter().find(is_loaded)
}

/// Returns the profile, in which `/sys/net` is writable. No such directory exists. But runc writes the sysctls of a
/// nested container through a detached `/proc`, whose paths AppArmor sees without this prefix.
fn profile_text() -> String {
    let base = fs::read_to_string(BASE.1).unwrap_or_else(|_| BASE.0.to_owned());
    TEXT.replace(BASE.0, &base.replace("deny /sys/[^fdc]", "deny /sys/[^fdcn]"))
}

/// Compiles the profile and passes it to the kernel. Running containers then have its rules, too.
async fn run_parser() -> io::Result<()> {
    let arguments = ["--replace", "--skip-cache", "--quiet"].map(str::to_owned);
    let mut command = run::command(OsStr::new("apparmor_parser"), &arguments);
    command.stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let stdin = child.stdin.take();
    let work = async {
        if let Some(mut stdin) = stdin {
            // Ignore errors: a parser that ends before it has read everything writes the reason to stderr.
            let _ = stdin.write_all(profile_text().as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = timeout(LIMIT, work).await??;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_has_the_name_that_containers_use() {
        assert!(TEXT.contains(&format!("\nprofile {PROFILE} ")));
    }

    #[test]
    fn strict_profile_is_used_if_there_is_no_other() {
        let strict = "unconfined\n(x)\nlxc-container-default-cgns (enforce)\n";
        let both = format!("{strict}lxc-container-scrap (enforce)\n");
        for (list, profile) in [
            (both.as_str(), Some(PROFILE)),
            (strict, Some(STRICT_PROFILE)),
            ("", None),
            ("lxc-container-default (enforce)\n", None),
            ("a//lxc-container-default-cgns\n", None),
        ] {
            assert_eq!(loaded_profile(list), profile, "{list}");
        }
    }
}
