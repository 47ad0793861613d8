//! Tests the terminals of a container: those of commands, and its console.

use std::fs;

use scrap_host::runtime::{Exec, Runtime, Window};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::GRACE;
use crate::bench::{Bench, WEB};
use crate::container::{LxcBench, contained, exec};

const WINDOW: Window = Window { rows: 24, columns: 80 };

mod contained_tests {
    super::contained! {
        exec_with_tty_provides_terminal
        console_provides_terminal
    }
}

/// Reads from a terminal until it has printed this text.
async fn read_until(terminal: &mut (impl AsyncReadExt + Unpin), text: &str) -> String {
    let mut printed = Vec::new();
    let reading = async {
        while !String::from_utf8_lossy(&printed).contains(text) {
            let mut buffer = [0; 1024];
            let length = terminal.read(&mut buffer).await.unwrap();
            assert!(
                length > 0,
                "the terminal was closed after {:?}",
                String::from_utf8_lossy(&printed)
            );
            printed.extend_from_slice(&buffer[..length]);
        }
    };
    let read = tokio::time::timeout(std::time::Duration::from_secs(30), reading).await;
    let printed = String::from_utf8_lossy(&printed).into_owned();
    assert!(read.is_ok(), "expected {text:?}, but the terminal printed {printed:?}");
    printed
}

/// Reads from a terminal until it has printed nothing for a second.
async fn printed_in_a_second(terminal: &mut (impl AsyncReadExt + Unpin)) -> String {
    let mut printed = Vec::new();
    let mut buffer = [0; 1024];
    let second = std::time::Duration::from_secs(1);
    while let Ok(read) = tokio::time::timeout(second, terminal.read(&mut buffer)).await {
        let length = read.unwrap();
        assert!(
            length > 0,
            "the terminal was closed after {:?}",
            String::from_utf8_lossy(&printed)
        );
        printed.extend_from_slice(&buffer[..length]);
    }
    String::from_utf8_lossy(&printed).into_owned()
}

async fn exec_with_tty_provides_terminal() {
    let bench = LxcBench::new().await;
    bench.runtime.start(bench.order(1)).await.unwrap();
    let order =
        Exec { tty: Some(WINDOW), ..exec(&["sh", "-c", "stty size; read x; stty size; exit 5"]) };
    let mut started = bench.runtime.exec(order).await.unwrap();
    let mut terminal = started.terminal.take().unwrap();
    read_until(&mut terminal, "24 80").await;
    terminal.resize(Window { rows: 50, columns: 132 }).unwrap();
    // The program that holds the terminal passes a new size on only after it has received the signal.
    let mut again = Exec { tty: Some(WINDOW), ..exec(&["sh"]) };
    again.env.insert("TERM".to_owned(), "dumb".to_owned());
    terminal.write_all(b"\n").await.unwrap();
    let rest = read_until(&mut terminal, "\r\n").await;
    let status = started.child.wait().await.unwrap();
    assert_eq!(status.code(), Some(5), "{rest}");
    let mut shell = bench.runtime.exec(again).await.unwrap();
    let mut terminal = shell.terminal.take().unwrap();
    terminal.resize(Window { rows: 50, columns: 132 }).unwrap();
    terminal
        .write_all(
            b"while [ \"$(stty size)\" != '50 132' ]; do sleep 0.01; done; echo si''zed $TERM\n",
        )
        .await
        .unwrap();
    read_until(&mut terminal, "sized dumb").await;
    terminal.write_all(b"exit 6\n").await.unwrap();
    assert_eq!(shell.child.wait().await.unwrap().code(), Some(6));
    let mut open = bench.runtime.exec(Exec { tty: Some(WINDOW), ..exec(&["cat"]) }).await.unwrap();
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    let ended = tokio::time::timeout(std::time::Duration::from_secs(20), open.child.wait()).await;
    assert!(!ended.unwrap().unwrap().success(), "the program must be killed with the grain");
    bench.assert_gone();
}

async fn console_provides_terminal() {
    let bench = LxcBench::new().await;
    let inittab = "::respawn:-/bin/sh\n";
    fs::write(bench.rootfs().join("etc/inittab"), inittab).unwrap();
    bench.runtime.start(bench.boot_order(1)).await.unwrap();
    let mut console = bench.runtime.console(WEB, WINDOW).await.unwrap();
    let mut terminal = console.terminal.take().unwrap();
    read_until(&mut terminal, "exit the console").await;
    // Input is discarded until the shell inside reads it, so repeat the input until there is output.
    let mut output = String::new();
    let limit = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while !output.contains("console 42") {
        assert!(std::time::Instant::now() < limit, "the shell does not respond: {output:?}");
        terminal.write_all(b"\necho con''sole $((40 + 2))\n").await.unwrap();
        output.push_str(&printed_in_a_second(&mut terminal).await);
    }
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    let ended =
        tokio::time::timeout(std::time::Duration::from_secs(20), console.child.wait()).await;
    ended.unwrap().unwrap();
    let log = bench.runtime.logs(WEB, 0, None, 10_000).await.unwrap().text;
    assert!(String::from_utf8_lossy(&log).contains("console 42\n"));
}
