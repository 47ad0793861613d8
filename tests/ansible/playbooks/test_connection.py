"""Tests the connection to a grain."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
from ansible.errors import AnsibleConnectionFailure, AnsibleError
from ansible.playbook.play_context import PlayContext
from ansible.plugins.loader import connection_loader
from conftest import EXEC, Scrapctl

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


def connect(scrapctl: Scrapctl, **variables: str) -> Any:  # noqa: ANN401
    """Return a connection to the grain web."""
    connection = connection_loader.get("scrap.cluster.grain", PlayContext(), "/dev/null")
    options = {"inventory_hostname": "web", "scrapctl_path": str(scrapctl.path), **variables}
    connection.set_options(var_options=options)
    return connection


def test_command_reaches_the_shell_of_the_grain_unchanged(
    scrapctl: Callable[[str], Scrapctl],
) -> None:
    """Quotes are not lost, and stdin is passed on."""
    fake = scrapctl(EXEC)
    command = """/bin/sh -c 'cat; echo "a  b" >&2; exit 3'"""
    status, output, errors = connect(fake).exec_command(command, in_data=b"\0input")
    assert (status, output) == (3, b"\0input")
    assert errors.startswith(b"a  b\n")
    assert " exec --no-tty --wait 300s web -- " in fake.calls()[-1]


def test_options_select_the_cluster_and_the_user(scrapctl: Callable[[str], Scrapctl]) -> None:
    """Variables of the inventory become options of scrapctl."""
    fake = scrapctl(EXEC)
    variables = {
        "scrap_grain": "mail",
        "scrap_user": "ana",
        "scrap_service": "db",
        "scrap_wait": "5",
        "scrap_context": "home",
        "scrap_server": "ada,ben:1",
    }
    connect(fake, **variables).exec_command("true")
    expected = (
        "--quiet --context home --server ada,ben:1 exec --no-tty --wait 5s "
        "--user ana --service db mail -- "
    )
    assert fake.calls()[-1].startswith(expected)


def test_files_are_copied_through_the_grain(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """Contents and names can contain all characters."""
    source, inside, back = (tmp_path / name for name in ("source", "a $(b)\n'c", "back"))
    source.write_bytes(bytes(range(256)) * 1000)
    fake = scrapctl(EXEC)
    connection = connect(fake)
    connection.put_file(str(source), str(inside))
    connection.fetch_file(str(inside), str(back))
    assert back.read_bytes() == source.read_bytes()
    with pytest.raises(AnsibleError, match="cannot read /none in the grain: dd: "):
        connection.fetch_file("/none", str(back))
    assert not back.exists()


def test_failed_connection_is_not_repeated(scrapctl: Callable[[str], Scrapctl]) -> None:
    """The result of the command is unknown, so the host counts as unreachable."""
    message = "error: lost the connection to the program"
    fake = scrapctl(f'case $* in *" exec "*) echo "{message}" >&2; exit 125;; esac')
    with pytest.raises(AnsibleConnectionFailure, match=message):
        connect(fake).exec_command("true")
    assert sum(" exec " in call for call in fake.calls()) == 1
    assert connect(scrapctl(EXEC)).exec_command("exit 125")[0] == 125


def test_wrong_context_is_not_mistaken_for_a_failed_command(
    scrapctl: Callable[[str], Scrapctl],
) -> None:
    """Programs can also return the exit status for wrong options."""
    fake = scrapctl("echo 'error: there is no context `home`' >&2; exit 2")
    with pytest.raises(AnsibleConnectionFailure, match="there is no context"):
        connect(fake).exec_command("true")


def moving(folder: Path, *, field: str = "epoch") -> str:
    """Return the script of a scrapctl whose grain has the number of lines in `events` as a field."""
    (folder / "events").write_text("")
    status = {"node": '"ben"', "epoch": "0", "lastFailover": "0", field: "%d"}
    fields = ", ".join(f'"{name}": {value}' for name, value in status.items())
    answer = f"""printf '{{"status": {{{fields}}}}}' "$(wc -l <{folder}/events)\""""
    return f'cd {folder}; case $* in *" api get "*) {answer};; esac; {EXEC}'


#: A command that is killed by an event at its first attempt.
INTERRUPTED = "echo >>attempts; [ -s events ] || { echo >>events; exit 137; }; cat"


@pytest.mark.parametrize(
    ("repeat", "command", "expected", "attempts"),
    [
        ("true", INTERRUPTED, (0, b"input"), 2),
        ("false", INTERRUPTED, (137, b""), 1),
        ("true", "echo >>attempts; exit 137", (137, b""), 1),
        ("true", "echo >>attempts; echo >>events", (0, b""), 1),
    ],
    ids=["failed during a move", "not allowed", "failed without a move", "succeeded during a move"],
)
def test_command_is_repeated_only_if_allowed_and_failed_during_a_move(  # noqa: PLR0913, PLR0917
    scrapctl: Callable[[str], Scrapctl],
    tmp_path: Path,
    repeat: str,
    command: str,
    expected: tuple[int, bytes],
    attempts: int,
) -> None:
    """The repeated command gets its input again."""
    connection = connect(scrapctl(moving(tmp_path)), scrap_repeat=repeat)
    assert connection.exec_command(command, in_data=b"input")[:2] == expected
    assert (tmp_path / "attempts").read_text() == "\n" * attempts


@pytest.mark.parametrize(
    ("field", "command", "message", "attempts"),
    [
        ("lastFailover", INTERRUPTED, "failed over during the task", 1),
        ("epoch", "echo >>attempts; echo >>events; exit 137", "moved 10 times", 10),
        ("epoch", "echo >>attempts; echo 'error: lost' >&2; exit 125", "error: lost", 1),
    ],
    ids=["failover", "endless moves", "lost connection without a move"],
)
def test_grain_is_unreachable_if_a_repetition_is_unsafe_or_useless(  # noqa: PLR0913, PLR0917
    scrapctl: Callable[[str], Scrapctl],
    tmp_path: Path,
    field: str,
    command: str,
    message: str,
    attempts: int,
) -> None:
    """The message contains the reason."""
    connection = connect(scrapctl(moving(tmp_path, field=field)), scrap_repeat="true")
    with pytest.raises(AnsibleConnectionFailure, match=message):
        connection.exec_command(command)
    assert (tmp_path / "attempts").read_text() == "\n" * attempts


def test_uploaded_file_is_restored_before_a_repetition(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """The module `copy` renames its source, and fails if the source is missing."""
    (tmp_path / "local").write_text("text")
    connection = connect(scrapctl(moving(tmp_path)), scrap_repeat="true")
    connection.put_file(str(tmp_path / "local"), str(tmp_path / "source"))
    assert connection.exec_command(f"mv source target || exit; {INTERRUPTED}")[0] == 0
    assert (tmp_path / "target").read_text() == "text"


def test_own_commands_of_ansible_finish_while_the_grain_stops(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """Modules keep the default for SIGTERM, because services that they start would inherit it."""
    connection = connect(scrapctl(moving(tmp_path)), scrap_repeat="true")
    assert connection.exec_command("kill -TERM $$", sudoable=False)[0] == 0
    assert connection.exec_command("kill -TERM $$")[0] != 0


def play(fake: Scrapctl, folder: Path, tasks: list[dict[str, Any]], *options: str) -> None:
    """Run tasks in the grain web with the real Ansible, and check that they succeed."""
    variables = {
        "ansible_connection": "scrap.cluster.grain",
        "ansible_python_interpreter": sys.executable,
        "ansible_remote_tmp": str(folder / "tmp"),
        "ansible_async_dir": str(folder / "jobs"),
        "scrapctl_path": str(fake.path),
    }
    book = folder / "play.yml"
    book.write_text(
        json.dumps([{"hosts": "web", "gather_facts": False, "vars": variables, "tasks": tasks}])
    )
    command = [sys.executable, "-m", "ansible", "playbook", "-i", "web,", *options, str(book)]
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=240, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_async_task_runs_in_the_background(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """The first task can end only during the second one."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    tasks: list[dict[str, Any]] = [
        {"command": f"cat {pipe}", "async": 200, "poll": 0, "register": "left"},
        {"shell": f"echo $WORD >{pipe}", "async": 200, "poll": 1, "environment": {"WORD": "hello"}},
        {
            "async_status": {"jid": "{{ left.ansible_job_id }}"},
            "register": "job",
            "until": "job.finished",
            "delay": 1,
            "retries": 100,
        },
        {"assert": {"that": "job.stdout == 'hello'"}},
    ]
    play(scrapctl(EXEC), tmp_path, tasks)


def test_timeout_ends_a_task(scrapctl: Callable[[str], Scrapctl], tmp_path: Path) -> None:
    """The program would outlast the limit of the test."""
    tasks: list[dict[str, Any]] = [
        {"raw": "exec sleep 300", "timeout": 1, "ignore_errors": True, "register": "slow"},
        {"assert": {"that": "slow is failed"}},
    ]
    play(scrapctl(EXEC), tmp_path, tasks)


def test_only_the_keyword_selects_the_user(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """The user on the command line is that of the nodes."""
    fake = scrapctl(EXEC)
    play(fake, tmp_path, [{"raw": "true"}, {"raw": "true", "remote_user": "ana"}], "--user", "pi")
    calls = [call.split(" -- ")[0] for call in fake.calls() if " exec " in call]
    assert [call.split("300s ")[1] for call in calls] == ["web", "--user ana web"]


#: Asks for a password like sudo.
SUDO = r"""#!/bin/sh
while [ "$1" != -u ]; do [ "$1" != -p ] || prompt=$2; shift; done
shift 2
until printf %s "$prompt" >&2; read -r word || exit; [ "$word" = secret ]; do echo Sorry >&2; done
exec "$@"
"""


def test_become_gets_its_password_before_the_module(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """A wrong password fails the task, and is not repeated."""
    sudo = tmp_path / "sudo"
    sudo.write_text(SUDO)
    sudo.chmod(0o755)

    def task(password: str) -> dict[str, Any]:
        variables = {"ansible_become_password": password, "ansible_become_exe": str(sudo)}
        return {"ping": {}, "become": True, "remote_user": "ana", "vars": variables}

    tasks: list[dict[str, Any]] = [
        task("secret"),
        {**task("wrong"), "ignore_errors": True, "register": "refused"},
        {"assert": {"that": "'missing or incorrect' in refused.msg"}},
    ]
    play(scrapctl(EXEC), tmp_path, tasks)
