//! Creates all commands of the daemon. The caller adds environment and pipes.
//!
//! **Invariant:** arguments are lists. A program inherits only `PATH` from the environment of the daemon.
//!
//! **Never:** pass a command line to a shell of the host, or split a string into arguments.

use std::ffi::OsStr;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;

/// Time limit of [`output`].
const OUTPUT_WITHIN: std::time::Duration = std::time::Duration::from_secs(60);

/// Returns a command that inherits only `PATH` and stderr, and whose process is killed when its handle is dropped.
#[expect(clippy::disallowed_methods, reason = "the only place where the daemon creates a command")]
pub fn command(program: &OsStr, arguments: &[String]) -> tokio::process::Command {
    let path = std::env::var_os("PATH");
    // For a name without a folder, the standard library would fork the daemon instead of using `posix_spawn`. This
    // costs several milliseconds.
    let found = path.as_deref().and_then(|path| find_program(program, path));
    let mut command =
        tokio::process::Command::new(found.as_deref().map_or(program, Path::as_os_str));
    command.arg0(program).args(arguments).env_clear().stdin(Stdio::null()).stdout(Stdio::null());
    command.envs(path.map(|path| ("PATH", path))).kill_on_drop(true);
    command
}

/// Returns the first executable file with this name in the folders of `path`. Returns `None` if the name contains a
/// folder, or if a relative folder comes first, whose meaning depends on the working directory of the command.
pub fn find_program(name: &OsStr, path: &OsStr) -> Option<PathBuf> {
    if name.as_encoded_bytes().contains(&b'/') {
        return None;
    }
    let folders = std::env::split_paths(path).take_while(|folder| folder.is_absolute());
    let mut files = folders.map(|folder| folder.join(name));
    files.find(|file| access(file, Access::EXEC_OK).is_ok() && file.is_file())
}

/// Runs a program that does little work, and returns its output.
///
/// # Errors
/// If it is not installed, fails or hangs. The error contains its messages.
pub async fn output(program: &str, arguments: &[&str]) -> std::io::Result<String> {
    output_of(program, start(program, arguments, |_| ())?).await
}

/// Like [`output`], with a text for stdin that fits into a pipe. If the program is a script that does not finish, its
/// children are terminated, too.
///
/// # Errors
/// As for [`output`].
pub async fn output_for(input: &str, program: &str, arguments: &[&str]) -> std::io::Result<String> {
    let (reader, mut writer) = std::io::pipe()?;
    // A longer text would block this thread for ever.
    rustix::io::ioctl_fionbio(&writer, true)?;
    writer.write_all(input.as_bytes())?;
    drop(writer);
    let child = start(program, arguments, |it| _ = it.stdin(reader).process_group(0))?;
    let _group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    output_of(program, child).await
}

/// Terminates its processes when it is dropped.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // This fails only if all processes have ended.
        let _ = self.0.map(|id| kill_process_group(id, Signal::TERM));
    }
}

fn start(
    program: &str,
    arguments: &[&str],
    configure: impl FnOnce(&mut tokio::process::Command),
) -> std::io::Result<Child> {
    let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    let mut command = command(OsStr::new(program), &arguments);
    configure(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    command.spawn().map_err(|it| std::io::Error::new(it.kind(), format!("`{program}`: {it}")))
}

async fn output_of(program: &str, child: Child) -> std::io::Result<String> {
    let ended = tokio::time::timeout(OUTPUT_WITHIN, child.wait_with_output()).await;
    let ended = ended.map_err(|_| std::io::Error::other(format!("`{program}` hangs")))??;
    match ended.status.success() {
        true => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        false => {
            let messages = String::from_utf8_lossy(&ended.stderr);
            Err(std::io::Error::other(format!(
                "`{program}`: {}",
                messages.trim().replace('\n', " ")
            )))
        }
    }
}

/// Splits a command line into program and arguments. Returns an error if it is empty.
pub fn split(command: &[String]) -> std::io::Result<(&OsStr, &[String])> {
    match command {
        [program, arguments @ ..] => Ok((OsStr::new(program), arguments)),
        [] => Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, "the command is empty")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test]
    async fn children_of_an_abandoned_script_end() {
        let folder = tempfile::tempdir().unwrap();
        let fifo = folder.path().join("fifo").display().to_string();
        output("mkfifo", &[&fifo]).await.unwrap();
        let (script, path) = (["-c", "sleep 600 >\"$0\" & wait", &fifo], fifo.clone());
        let opened = tokio::task::spawn_blocking(|| std::fs::File::open(path));
        let reader = tokio::select! {
            ended = output_for("", "sh", &script) => panic!("the script has ended: {ended:?}"),
            reader = opened => reader.unwrap().unwrap(),
        };
        // The pipe is closed when its only writer has ended.
        assert_eq!(std::io::read_to_string(reader).unwrap(), "");
    }

    #[test]
    fn search_returns_the_first_executable_file() {
        let root = tempfile::tempdir().unwrap();
        let folder = |name: &str| root.path().join(name);
        std::fs::create_dir_all(folder("folder/tool")).unwrap();
        for (name, mode) in [("text", 0o644), ("first", 0o755), ("second", 0o755)] {
            let file = folder(name).join("tool");
            std::fs::create_dir(folder(name)).unwrap();
            std::fs::write(&file, "").unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        let all = ["missing", "folder", "text", "first", "second"].map(folder).to_vec();
        for (name, folders, expected) in [
            ("tool", all.clone(), Some(folder("first/tool"))),
            ("other", all.clone(), None),
            ("./tool", all, None),
            ("tool", vec!["bin".into(), folder("first")], None),
        ] {
            let path = std::env::join_paths(&folders).unwrap();
            assert_eq!(find_program(name.as_ref(), &path), expected, "{name} {folders:?}");
        }
    }
}
