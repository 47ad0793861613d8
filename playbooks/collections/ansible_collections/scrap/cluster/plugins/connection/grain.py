"""Connection to a grain of a SCRAP cluster."""

from __future__ import annotations

DOCUMENTATION = r"""
name: grain
short_description: Run tasks in a grain
description:
  - Runs commands with C(scrapctl exec). The grain needs neither ssh nor an address.
  - Files are written and read by a program inside the grain.
  - The node of the grain is looked up for each command. If the grain is moving or starting, the command waits for it. A
    command that may have been started is not repeated, except with O(repeat).
author:
  - The SCRAP authors (@scrap)
options:
  grain:
    description: Name or id of the grain.
    type: str
    default: inventory_hostname
    vars:
      - name: inventory_hostname
      - name: scrap_grain
  service:
    description: The service of an application in which tasks run. Its image needs C(/bin/sh), and C(dd) for copies.
    type: str
    version_added: 0.1.6
    vars:
      - name: scrap_service
  remote_user:
    description:
      - User inside the grain. In a service, the default is the user of the service, and V(0) selects root.
      - C(ansible_user), C(--user) and C(ansible.cfg) have no effect on it, because they usually belong to the nodes.
    type: str
    default: root
    vars:
      - name: scrap_user
    keyword:
      - name: remote_user
  pipelining:
    description: Whether modules are passed as input. Without a file for each, a move can interrupt fewer commands.
    type: bool
    default: true
    vars:
      - name: scrap_pipelining
  wait:
    description: The maximum time in seconds to wait for a grain that is moving or starting.
    type: int
    default: 300
    vars:
      - name: scrap_wait
  repeat:
    description:
      - Whether to run a failed command again if the grain has moved to another node during the command.
      - Set it only for tasks that give the right result after an interrupted attempt.
      - A command is never repeated after a failover, because the changes of earlier tasks can be lost.
    type: bool
    default: false
    vars:
      - name: scrap_repeat
extends_documentation_fragment:
  - scrap.cluster.scrapctl.plugin
"""

import json
import os
import select
import subprocess
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from ansible import context
from ansible.errors import AnsibleConnectionFailure, AnsibleError, AnsibleFileNotFound
from ansible.plugins.connection import ConnectionBase
from ansible.utils.display import Display
from ansible_collections.scrap.cluster.plugins.module_utils.scrapctl import command_line

if TYPE_CHECKING:
    from collections.abc import Callable

display = Display()

#: Exit status of `scrapctl exec` if it failed itself. Programs can return it, too, but not with such a message.
FAILED = 125
FAILURE = b"error: "
#: Runs a command in the grain.
SHELL = 'eval "$1"'
#: Block size of copies.
BLOCK = "bs=65536"
#: Lets a short command finish while the grain stops.
IGNORE_STOP = "trap '' TERM; "
#: Writes stdin to the file `$1` if its directory still exists.
RESTORE = f'[ ! -d "${{1%/*}}" ] || exec dd "of=$1" {BLOCK}'
#: The maximum number of repetitions of one command.
REPETITIONS = 10

#: Exit status, output and error output of a program.
Result = tuple[int, bytes, bytes]


class Connection(ConnectionBase):
    """Runs commands in a grain, and copies files into it and out of it."""

    transport = "scrap.cluster.grain"
    has_pipelining = True
    has_tty = False
    _connected: bool
    #: Source and destination of the last file that was copied into the grain.
    _upload: tuple[str, str] | None = None

    def set_options(
        self,
        task_keys: dict[str, Any] | None = None,
        var_options: dict[str, Any] | None = None,
        direct: dict[str, Any] | None = None,
    ) -> None:
        """Read the options. Without the keyword `remote_user`, a task has the user for the nodes."""
        keys = dict(task_keys or {})
        if keys.get("remote_user") == context.CLIARGS.get("remote_user"):
            keys.pop("remote_user", None)
        super().set_options(task_keys=keys, var_options=var_options, direct=direct)

    def _connect(self) -> Connection:
        """Check the options. Each command opens a connection of its own."""
        if not self._connected:
            # `exec` would report wrong options with an exit status that programs use, too.
            status, _, errors = self._scrapctl("context", "show")
            if status != 0:
                raise AnsibleConnectionFailure(text(errors))
            self._connected = True
        return self

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> Result:
        """Run a command in the grain."""
        super().exec_command(cmd, in_data=in_data, sudoable=sudoable)
        display.vvv(f"EXEC {cmd}", host=self.get_option("grain"))
        # Ansible's own commands are short, and one of them cannot be repeated: `mkdir` of the temporary directory.
        shell = IGNORE_STOP + SHELL if self.get_option("repeat") and not sudoable else SHELL

        def run(repeated: bool) -> Result:
            if repeated and (restored := self._restore_upload())[0] != 0:
                return restored
            return self._exec("/bin/sh", "-c", shell, "sh", cmd, data=in_data, becomes=sudoable)

        return self._repeat_after_move(run)

    def put_file(self, in_path: str, out_path: str) -> None:
        """Copy a file into the grain."""
        super().put_file(in_path, out_path)
        display.vvv(f"PUT {in_path} TO {out_path}", host=self.get_option("grain"))
        if not Path(in_path).exists():
            raise AnsibleFileNotFound(f"{in_path} does not exist")

        def run(_repeated: bool) -> Result:
            with Path(in_path).open("rb") as source:
                return self._exec("dd", f"of={out_path}", BLOCK, stdin=source)

        status, _, errors = self._repeat_after_move(run)
        if status != 0:
            raise AnsibleError(f"cannot write {out_path} in the grain: {text(errors)}")
        self._upload = (in_path, out_path)

    def fetch_file(self, in_path: str, out_path: str) -> None:
        """Copy a file out of the grain."""
        super().fetch_file(in_path, out_path)
        display.vvv(f"FETCH {in_path} TO {out_path}", host=self.get_option("grain"))

        def run(_repeated: bool) -> Result:
            with Path(out_path).open("wb") as target:
                return self._exec("dd", f"if={in_path}", BLOCK, stdout=target)

        status, _, errors = self._repeat_after_move(run)
        if status != 0:
            Path(out_path).unlink()
            raise AnsibleError(f"cannot read {in_path} in the grain: {text(errors)}")

    def reset(self) -> None:
        """Do nothing, because each command opens a connection of its own."""

    def close(self) -> None:
        """End the connection."""
        self._connected = False

    def _repeat_after_move(self, run: Callable[[bool], Result]) -> Result:
        """Call a function that runs a program. Call it again, with `True`, if it failed during a move."""
        if not self.get_option("repeat"):
            return run(False)  # noqa: FBT003
        before = self._status()
        for attempt in range(REPETITIONS):
            result: Result | AnsibleConnectionFailure
            try:
                result = run(attempt > 0)
            except AnsibleConnectionFailure as failure:
                result = failure
            else:
                if result[0] == 0:
                    return result
            after = self._status_when_running()
            if after["lastFailover"] != before["lastFailover"]:
                raise AnsibleConnectionFailure(
                    f"grain {self.get_option('grain')} failed over during the task, "
                    "so changes of earlier tasks can be lost\n  hint: run the playbook again"
                )
            if after["epoch"] == before["epoch"]:
                if isinstance(result, AnsibleConnectionFailure):
                    raise result
                return result
            display.display(
                f"moved: [{self.get_option('grain')}] to {after['node']}, repeating the command"
            )
            before = after
        raise AnsibleConnectionFailure(
            f"grain {self.get_option('grain')} moved {REPETITIONS} times during one command\n"
            "  hint: run the playbook again when `scrapctl op ls` shows no move"
        )

    def _status(self) -> dict[str, Any]:
        """Return the node of the grain, its epoch and its last failover."""
        status, output, errors = self._scrapctl(
            "-o", "json", "api", "get", f"/v1/grains/{self.get_option('grain')}"
        )
        if status != 0:
            raise AnsibleConnectionFailure(text(errors))
        found = json.loads(output)["status"]
        return {key: found.get(key) for key in ("node", "epoch", "lastFailover")}

    def _status_when_running(self) -> dict[str, Any]:
        """Return the status after the end of a move, which has a new epoch only after the stop."""
        self._exec("/bin/sh", "-c", IGNORE_STOP)
        return self._status()

    def _restore_upload(self) -> Result:
        """Copy the last file into the grain again, because an interrupted module may have moved it."""
        if self._upload is None or not Path(self._upload[0]).exists():
            return 0, b"", b""
        with Path(self._upload[0]).open("rb") as source:
            return self._exec("/bin/sh", "-c", RESTORE, "sh", self._upload[1], stdin=source)

    def _exec(
        self,
        *program: str,
        data: bytes | None = None,
        stdin: IO[bytes] | None = None,
        stdout: IO[bytes] | None = None,
        becomes: bool = False,
    ) -> Result:
        """Run a program in the grain, and return its exit status and its output."""
        words = ["exec", "--no-tty", "--wait", f"{self.get_option('wait')}s"]
        user = self.get_option("remote_user")
        if user != "root":
            words += ["--user", user]
        if service := self.get_option("service"):
            words += ["--service", service]
        words += [self.get_option("grain"), "--", *program]
        result = self._scrapctl(*words, data=data, stdin=stdin, stdout=stdout, becomes=becomes)
        status, _, errors = result
        if status == FAILED and FAILURE in errors:
            # `scrapctl` has waited for the grain if this was safe, so Ansible must not repeat the command.
            raise AnsibleConnectionFailure(text(errors))
        return result

    def _scrapctl(
        self,
        *arguments: str,
        data: bytes | None = None,
        stdin: IO[bytes] | None = None,
        stdout: IO[bytes] | None = None,
        becomes: bool = False,
    ) -> Result:
        path, server, cluster = (
            self.get_option(name) for name in ("scrapctl_path", "server", "context")
        )
        pipe = subprocess.PIPE
        try:
            with subprocess.Popen(
                [*command_line(path, server, cluster), *arguments],
                stdin=stdin or pipe,
                stdout=stdout or pipe,
                stderr=pipe,
            ) as process:
                try:
                    early = self._answer_prompt(process) if becomes else (b"", b"")
                    output, errors = process.communicate(data)
                finally:
                    # The `timeout` of a task raises an exception, and `Popen` would wait for the program.
                    process.kill()
        except OSError as error:
            raise AnsibleError(f"cannot run scrapctl: {error}") from error
        return process.returncode, early[0] + (output or b""), early[1] + errors

    def _answer_prompt(self, process: subprocess.Popen[bytes]) -> tuple[bytes, bytes]:
        """Send the password of `become` if the program asks for it. Return the output until it has succeeded."""
        become = self.become
        if not (
            become
            and become.expect_prompt()
            and process.stdin
            and process.stdout
            and process.stderr
        ):
            return b"", b""
        read = {process.stdout.fileno(): b"", process.stderr.fileno(): b""}
        pipes, password = list(read), become.get_option("become_pass")
        while pipes and not any(map(become.check_success, read.values())):
            pipe = select.select(pipes, [], [])[0][0]
            if not (piece := os.read(pipe, 65536)):
                pipes.remove(pipe)
            read[pipe] += piece
            if become.check_password_prompt(read[pipe]):
                if not password:
                    raise AnsibleError(f"the password for {become.name} is missing or incorrect")
                process.stdin.write(f"{password}\n".encode())
                process.stdin.flush()
                read[pipe], password = b"", None
        output, errors = read.values()
        return output, errors


def text(errors: bytes) -> str:
    """Return the error output of a program for a message."""
    return errors.decode(errors="replace").strip()
