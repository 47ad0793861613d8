//! Tests with programs that follow the protocol and with programs that do not.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use scrap_schema::unit::Span;
use tempfile::TempDir;

use super::*;

/// Fence agent that follows the protocol. The file that `ip` names simulates the device. The agent writes its
/// environment to a file beside it.
const HONEST: &str = r#"#!/bin/sh
while read -r line; do
  case "$line" in
    action=*) action=${line#action=} ;;
    ip=*) device=${line#ip=} ;;
    nodename=*) node=${line#nodename=} ;;
  esac
done
env > "$device.env"
case "$action" in
  off) echo "off $node" > "$device"; exit 0 ;;
  status) if [ "$(cat "$device")" = "off $node" ]; then exit 2; else exit 0; fi ;;
esac
exit 1
"#;

struct Lab {
    root: TempDir,
    fence_dirs: FenceDirs,
}

impl Lab {
    fn new(name: &str, program: &str) -> Self {
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let place = |name: &str| {
            let path = root.path().join(name);
            fs::create_dir(&path).unwrap();
            set_mode(&path, 0o700);
            path
        };
        let fence_dirs = FenceDirs {
            settings: place("settings"),
            agents: place("agents"),
            hooks: place("hooks"),
        };
        let folder =
            if name.starts_with("fence_") { &fence_dirs.agents } else { &fence_dirs.hooks };
        write(&folder.join(name), program, 0o755);
        let lab = Self { root, fence_dirs };
        fs::write(lab.device(), "on").unwrap();
        let settings =
            format!("# the switch in the cellar\nip={}\nplug=3\n", lab.device().display());
        write(&lab.settings(), &settings, 0o600);
        lab
    }

    fn device(&self) -> PathBuf {
        self.root.path().join("device")
    }

    fn settings(&self) -> PathBuf {
        self.fence_dirs.settings.join("bob.conf")
    }

    async fn power_off(&self, spec: &FenceSpec) -> String {
        let cut = power_off(&self.fence_dirs, &"bob".parse().unwrap(), spec).await;
        cut.map_or_else(|error| error.to_string(), |()| "off".to_owned())
    }

    async fn power_status(&self, spec: &FenceSpec) -> String {
        let look = power_status(&self.fence_dirs, &"bob".parse().unwrap(), spec).await;
        look.map_or_else(|error| error.to_string(), |power| power.to_string())
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn write(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).unwrap();
    set_mode(path, mode);
}

fn spec(program: &str) -> FenceSpec {
    let protocol =
        if program.starts_with("fence_") { FenceProtocol::Agent } else { FenceProtocol::Hook };
    FenceSpec { program: program.parse().unwrap(), protocol, timeout: Span::from_secs(20) }
}

/// Checks the result of cutting the power with an agent that runs `body`.
async fn check(body: &str, expected: &str) {
    let lab = Lab::new("fence_test", &format!("#!/bin/sh\ncat > /dev/null\n{body}\n"));
    assert_eq!(lab.power_off(&spec("fence_test")).await, expected, "{body}");
}

#[tokio::test]
async fn cut_checks_the_status_after_an_agent() {
    let lab = Lab::new("fence_test", HONEST);
    let spec = spec("fence_test");
    assert_eq!(lab.power_status(&spec).await, "on");
    assert_eq!(lab.power_off(&spec).await, "off");
    assert_eq!(lab.power_status(&spec).await, "off");
    // A second cut has the same result.
    assert_eq!(lab.power_off(&spec).await, "off");
    let environment = fs::read_to_string(lab.device().with_extension("env")).unwrap();
    let own = |line: &str| {
        ["PATH", "LC_ALL", "PWD", "OLDPWD", "SHLVL", "_"]
            .iter()
            .any(|name| line.starts_with(&format!("{name}=")))
    };
    let foreign: Vec<&str> = environment.lines().filter(|line| !own(line)).collect();
    assert_eq!(
        foreign,
        Vec::<&str>::new(),
        "the agent must not inherit the environment of the daemon"
    );
}

#[tokio::test]
async fn cut_fails_without_a_confirmation() {
    check(
        "exit 0",
        "`fence_test off` succeeded, but `fence_test status` reports that the node is on",
    )
    .await;
    let unable = "echo starting >&2; echo 'Unable to connect/login to fencing device' >&2; exit 1";
    let message = "`fence_test off` ended with status 1: Unable to connect/login to fencing device";
    check(unable, message).await;
    check("exit 2", "`fence_test off` ended with status 2").await;
    check("kill -9 $$", "`fence_test off` ended with a signal").await;
    // Much binary output, and a child process that keeps the pipe open.
    let garbage = "head -c 300000 /dev/zero >&2; sleep 300 & exit 9";
    check(garbage, "`fence_test off` ended with status 9: ").await;
}

#[tokio::test]
async fn failed_status_query_does_not_confirm_power_cut() {
    let program = HONEST.replace("status) if", "status) exit 1; if");
    let lab = Lab::new("fence_test", &program);
    let spec = spec("fence_test");
    assert_eq!(lab.power_off(&spec).await, "`fence_test status` ended with status 1");
    assert_eq!(lab.power_status(&spec).await, "`fence_test status` ended with status 1");
}

/// The agent switches the node off for each action that it does not know.
#[tokio::test]
async fn query_of_the_status_requests_nothing_else() {
    let program = HONEST.replace("esac\nexit 1", "esac\necho \"off $node\" > \"$device\"");
    assert_ne!(program, HONEST);
    let lab = Lab::new("fence_test", &program);
    assert_eq!(lab.power_status(&spec("fence_test")).await, "on");
    assert_eq!(fs::read_to_string(lab.device()).unwrap(), "on");
}

#[tokio::test]
async fn agent_that_does_not_switch_machines_off_is_refused() {
    for (actions, is_refused) in [("on off status", true), ("on off reboot status", false)] {
        let list: String =
            actions.split(' ').map(|name| format!("<action name=\"{name}\" />\n")).collect();
        // Many parameters come before the list.
        let metadata = format!(
            "metadata) head -c 50000 /dev/zero | tr '\\0' ' '; echo '<actions>\n{list}</actions>'; exit 0 ;;\n  off)"
        );
        let lab = Lab::new("fence_test", &HONEST.replace("off)", &metadata));
        let spec = spec("fence_test");
        let refusal = "`fence_test` cannot switch a machine off: its metadata does not list the action `reboot`";
        let expected = if is_refused { refusal } else { "off" };
        assert_eq!(lab.power_off(&spec).await, expected, "{actions}");
        let is_untouched = fs::read_to_string(lab.device()).unwrap() == "on";
        assert_eq!(is_untouched, is_refused, "{actions}");
    }
}

#[tokio::test]
async fn slow_fence_agent_is_killed_with_its_children() {
    let lab = Lab::new("fence_test", "#!/bin/sh\nsleep 300 &\necho $! > \"$0.child\"\nwait\n");
    let slow = FenceSpec { timeout: Span::from_secs(1), ..spec("fence_test") };
    assert_eq!(lab.power_off(&slow).await, "`fence_test off` did not end within 1 s");
    let child = fs::read_to_string(lab.fence_dirs.agents.join("fence_test.child")).unwrap();
    let child = child.trim().parse().unwrap();
    // The process was killed. It may not have been reaped yet.
    let runs = || crate::sys::process::status(child).is_ok_and(|status| !status.has_ended);
    while runs() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn hook_gets_action_and_node_and_confirms_by_exit_status() {
    let hook = "#!/bin/sh\necho \"$@\" > \"$0.said\"\n[ \"$1\" = off ] || exit 2\n";
    let lab = Lab::new("cut-power", hook);
    let message = || fs::read_to_string(lab.fence_dirs.hooks.join("cut-power.said")).unwrap();
    assert_eq!(lab.power_off(&spec("cut-power")).await, "off");
    assert_eq!(message(), "off bob\n");
    assert_eq!(lab.power_status(&spec("cut-power")).await, "off");
    assert_eq!(message(), "status bob\n");
    fs::remove_file(lab.settings()).unwrap();
    assert_eq!(lab.power_off(&spec("cut-power")).await, "off", "a hook needs no settings");
    let failing = Lab::new("cut-power", "#!/bin/sh\nexit 3\n");
    assert_eq!(failing.power_off(&spec("cut-power")).await, "`cut-power off` ended with status 3");
}

#[tokio::test]
async fn fence_rejects_files_that_other_users_can_write() {
    let lab = Lab::new("fence_test", HONEST);
    let program = lab.fence_dirs.agents.join("fence_test");
    let refuses = async |path: &Path, why: &str| {
        let message = lab.power_off(&spec("fence_test")).await;
        assert_eq!(message, format!("cannot use `{}`: {why}", path.display()));
        assert_eq!(fs::read_to_string(lab.device()).unwrap(), "on", "no program must be started");
    };
    set_mode(&program, 0o777);
    refuses(&program, "other users can write to it").await;
    set_mode(&program, 0o644);
    refuses(&program, "it is not executable").await;
    set_mode(&program, 0o755);
    set_mode(&lab.fence_dirs.agents, 0o777);
    refuses(&lab.fence_dirs.agents, "other users can write to it").await;
    set_mode(&lab.fence_dirs.agents, 0o755);
    set_mode(&lab.settings(), 0o640);
    refuses(&lab.settings(), "it contains secrets, and other users can access it").await;
    set_mode(&lab.settings(), 0o600);

    // The second of two symbolic links is in a directory in which another user could replace it.
    let folder = lab.fence_dirs.agents.join("links");
    fs::create_dir(&folder).unwrap();
    fs::rename(&program, lab.fence_dirs.agents.join("real")).unwrap();
    symlink("links/second", &program).unwrap();
    symlink("../real", folder.join("second")).unwrap();
    set_mode(&folder, 0o777);
    refuses(&folder, "other users can write to it").await;
    set_mode(&folder, 0o755);
    assert_eq!(lab.power_off(&spec("fence_test")).await, "off");
}

#[tokio::test]
async fn fence_rejects_missing_settings_and_reserved_keys() {
    let lab = Lab::new("fence_test", HONEST);
    let path = lab.settings();
    let check_failure = async |text: &str, why: &str| {
        write(&path, text, 0o600);
        let message = lab.power_off(&spec("fence_test")).await;
        assert_eq!(message, format!("line 2 of `{}` is invalid: {why}", path.display()), "{text}");
    };
    check_failure("ip=1\naction=on\n", "SCRAP itself sets `action`, `option` and `nodename`").await;
    check_failure("ip=1\nplug 3\n", "expected `key=value`").await;
    check_failure("ip=1\npl ug=3\n", "a key consists of letters, digits, `-` and `_`").await;
    fs::remove_file(&path).unwrap();
    let missing = format!("there is no `{}` on this node", path.display());
    assert_eq!(lab.power_off(&spec("fence_test")).await, missing);
    let other = lab.fence_dirs.agents.join("fence_other");
    let missing = format!("there is no `{}` on this node", other.display());
    assert_eq!(lab.power_off(&spec("fence_other")).await, missing);
}
