//! Programs that a client runs in a service, or in its place.

use super::*;

mod contained_tests {
    super::contained! {
        exec_runs_in_the_service_and_ends_with_its_client
        program_ends_when_its_client_is_killed_during_the_start
        exec_has_the_status_of_a_shell_when_its_program_cannot_start
    }
}

async fn exec_runs_in_the_service_and_ends_with_its_client() {
    let bench = AppBench::new(json!({"one": {"command": script(IDLE)}})).await;
    bench.start_and_wait(1).await;
    let order = |text| {
        exec(&[
            PROGRAM, "service", "exec", "--user", "7:8", "--env", "A=b", "", "--", "sh", "-c", text,
        ])
    };
    let spawn = async |order| bench.lxc.runtime.exec(order).await.unwrap();
    let mut child = spawn(order("cat; id -u; echo $A >&2; exit 9")).await.child;
    child.stdin.take().unwrap().write_all(b"in\n").await.unwrap();
    let output = child.wait_with_output().await.unwrap();
    assert_eq!(
        (&*output.stdout, &*output.stderr, output.status.code()),
        (&b"in\n7\n"[..], &b"b\n"[..], Some(9))
    );
    let tty = Some(Window { rows: 31, columns: 97 });
    // crun 1.8 sets the size only after it has started the program.
    let wait = "until stty size </dev/tty 2>&1 | grep '31 97'; do :; done; exit 5";
    let mut shell = spawn(Exec { tty, ..order(wait) }).await;
    let mut text = String::new();
    let read = shell.terminal.as_mut().unwrap().read_to_string(&mut text);
    tokio::time::timeout(Duration::from_secs(30), read).await.unwrap().unwrap();
    assert!(text.contains("31 97"), "{text}");
    assert_eq!(shell.child.wait().await.unwrap().code(), Some(5));
    let sleeper = spawn(order("sleep 777; true")).await;
    wait_until(async || bench.shell("", "ps").await.contains("sleep 777")).await;
    drop(sleeper);
    wait_until(async || !bench.shell("", "ps").await.contains("sleep 777")).await;
    bench.stop().await;
}

async fn program_ends_when_its_client_is_killed_during_the_start() {
    let bench =
        AppBench::new(json!({"one": {"command": script(IDLE)}, "two": {"command": script(IDLE)}}))
            .await;
    bench.start_and_wait(1).await;
    assert_eq!(bench.lxc.run_inside(&[PROGRAM, "service", "stop", "two"]).await.1, Some(0));
    // crun is paused before it reports the program, until the supervisor has seen the end of the client.
    let kill = r#""$0" service "$1" "$2" -- sleep 777 >/dev/null 2>&1 &
        until crun=$(pgrep -P $! -f crun); do :; done
        kill -STOP $crun; kill -KILL $!; wait $! 2>/dev/null
        "$0" service start one && kill -CONT $crun && echo $crun"#;
    for (verb, service) in [("exec", "one"), ("rescue", "two")] {
        let (crun, code) = bench.lxc.run_inside(&["sh", "-c", kill, PROGRAM, verb, service]).await;
        assert_eq!(code, Some(0), "{verb}: {crun}");
        // crun ends only after the program.
        let folder = format!("/proc/{}", crun.trim());
        wait_until(async || bench.lxc.run_inside(&["test", "-e", &folder]).await.1 == Some(1))
            .await;
    }
    bench.stop().await;
}

async fn exec_has_the_status_of_a_shell_when_its_program_cannot_start() {
    let bench = AppBench::new(json!({"one": {"command": script(IDLE)}})).await;
    bench.start_and_wait(1).await;
    bench.shell("one", "touch /bin/text /dev/shm/text").await;
    for (words, status) in [
        (&["absent"][..], 127),
        (&["/bin/absent"], 127),
        (&["text"], 126),
        (&["dev/shm/text"], 126),
        (&["sh", "-c", "exit 255"], 255),
    ] {
        let command = [&[PROGRAM, "service", "exec", "one", "--"], words].concat();
        let (text, code) = bench.lxc.run_inside(&command).await;
        assert_eq!(code, Some(status), "{words:?}: {text}");
    }
    bench.stop().await;
}
