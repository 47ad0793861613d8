"""Runs ``scrapctl`` for the plugins and modules of this collection."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Sequence

    from ansible.module_utils.basic import AnsibleModule

NAME = "scrapctl"
#: Options that all modules share.
OPTIONS: dict[str, dict[str, Any]] = {
    "scrapctl_path": {"type": "str"},
    "server": {"type": "list", "elements": "str"},
    "context": {"type": "str"},
}


def default_path() -> str:
    """Return the scrapctl in ``PATH``, or else the one that the role ``join`` has installed.

    A shell usually adds ``~/.local/bin`` to ``PATH`` only at the next login.
    """
    installed = Path("~/.local/bin").expanduser() / NAME
    return str(installed) if shutil.which(NAME) is None and installed.exists() else NAME


def command_line(path: str | None, server: Sequence[str] | None, context: str | None) -> list[str]:
    """Return the beginning of a command line.

    ``scrapctl`` reads its own environment variables, so they are not repeated as options.
    """
    words = [path or default_path(), "--quiet"]
    if context:
        words += ["--context", context]
    if server:
        words += ["--server", ",".join(server)]
    return words


def run_for_text(
    module: AnsibleModule, *arguments: str, data: str | None = None
) -> tuple[int, str, str]:
    """Run ``scrapctl`` and return its exit status, its output, and the error message."""
    path = module.get_bin_path(module.params["scrapctl_path"] or default_path(), required=True)
    command = command_line(path, module.params["server"], module.params["context"])
    status, output, errors = module.run_command([*command, *arguments], data=data)
    return status, output, errors.strip()


def run(module: AnsibleModule, *arguments: str, data: str | None = None) -> tuple[int, Any, str]:
    """Run ``scrapctl`` and return its exit status, the parsed output, and the error message."""
    status, output, errors = run_for_text(module, "-o", "json", *arguments, data=data)
    return status, json.loads(output) if output.strip() else None, errors


def call(module: AnsibleModule, *words: str, data: str | None = None) -> Any:  # noqa: ANN401
    """Return the parsed output of ``scrapctl``. The task fails if the command fails."""
    status, output, errors = run(module, *words, data=data)
    if status != 0:
        # A dry run prints its refusal as part of the plan.
        refusal = output.get("refused") if isinstance(output, dict) else None
        module.fail_json(msg=refusal or errors, rc=status)
    return output
