//! Tests `compose new`.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use crate::fake::FakeNode;
use crate::values::grain;
use crate::{CommandOutput, command, command_output, ok};

const CATALOGUE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/platform/catalogue");

fn new(home: &Path, source: &str, args: &[&str]) -> CommandOutput {
    let node = FakeNode::start(|_, _| ok(&[grain("web")]));
    let mut command = command(home, &[&node.address], &["compose", "new", "--catalogue", source]);
    command_output(command.args(args).current_dir(home).output().unwrap())
}

/// Serves the catalogue, and returns its URL.
fn serve() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
            let (status, body) = match head[0].split(' ').nth(1).unwrap() {
                "/meta.json" => ("200 OK", r#"[{"id": "echo"}]"#.to_owned()),
                "/moved/meta.json" => ("302 Found\r\nLocation: /meta.json", String::new()),
                "/large/meta.json" => ("200 OK", " ".repeat(5 << 20)),
                "/page/meta.json" => ("200 OK", "<html>".to_owned()),
                path => ("200 OK", fs::read_to_string(format!("{CATALOGUE}{path}")).unwrap()),
            };
            // Ignored: the client closes the connection during a large response.
            drop(write!(stream, "HTTP/1.0 {status}\r\n\r\n{body}"));
        }
    });
    url
}

#[test]
fn project_is_private_and_never_overwritten() {
    for source in [CATALOGUE, &serve()] {
        let home = tempfile::tempdir().unwrap();
        let run = || new(home.path(), source, &["echo", "--owner", "ana"]);
        let ran = run();
        assert!(ran.status == 0 && ran.stderr.contains("not tested by SCRAP"), "{ran:?}");
        let paths = ["echo-ana", "echo-ana/.env"].map(|it| home.path().join(it));
        let modes = paths.each_ref().map(|it| it.metadata().unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o600]);
        let passwords = fs::read(&paths[1]).unwrap();
        assert_eq!(run().status, 2);
        assert_eq!(fs::read(&paths[1]).unwrap(), passwords);
    }
}

#[test]
fn search_and_failures_write_no_project() {
    let (home, url) = (tempfile::tempdir().unwrap(), serve());
    fs::create_dir(home.path().join("blueprints")).unwrap();
    symlink(format!("{CATALOGUE}/blueprints/echo"), home.path().join("blueprints/echo")).unwrap();
    for (source, args, status, text) in [
        (CATALOGUE, "", 0, "prying  Reads"),
        (CATALOGUE, "photo", 0, "echo   Returns"),
        (CATALOGUE, "photo --name echo", 3, "no entry `photo`"),
        (CATALOGUE, "prying --name echo", 2, "outside of the project"),
        (CATALOGUE, "echo --name web", 2, "grain web exists"),
        (CATALOGUE, "echo --name echo --owner ${A}", 2, "label"),
        (".", "echo", 1, "symbolic link"),
        (&format!("{url}/moved"), "echo", 1, "302"),
        (&format!("{url}/large"), "echo", 1, "larger than"),
        (&format!("{url}/page"), "echo", 1, "no JSON"),
    ] {
        let ran = new(home.path(), source, &args.split_whitespace().collect::<Vec<_>>());
        let all = ran.all(&[]);
        assert!(ran.status == status && all.contains(text) && all.contains("hint:"), "{all}");
        assert!(!all.contains('\x1b') && !home.path().join("echo").exists(), "{all}");
    }
}
