"""Provides replacements for scrapctl to the tests of the collection."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from ansible.plugins.loader import init_plugin_loader

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

#: Runs the program of `scrapctl exec` on this machine.
EXEC = 'case $* in *" exec "*) while [ "$1" != -- ]; do shift; done; shift; exec "$@";; esac'
#: Ansible fails with a broken pipe if a program ends before it has got its input.
READ = 'case $* in *"--file -"* | *"secret set"*) cat >"$0.in"; exec <"$0.in";; esac'


def pytest_configure() -> None:
    """Let Ansible load the collection before a test imports it as an ordinary package."""
    init_plugin_loader()


class Scrapctl:
    """A shell script that replaces scrapctl and records how it was called."""

    def __init__(self, folder: Path, script: str) -> None:
        """Write the script."""
        self.path = folder / "scrapctl"
        self._log = folder / "log"
        self.path.write_text(f'#!/bin/sh\necho "$*" >>"{self._log}"\n{READ}\n{script}\n')
        self.path.chmod(0o755)

    def calls(self) -> list[str]:
        """Return the arguments of all calls."""
        return self._log.read_text().splitlines()


@pytest.fixture
def scrapctl(tmp_path: Path) -> Callable[[str], Scrapctl]:
    """Return a function that creates a replacement from a shell script."""
    return lambda script: Scrapctl(tmp_path, script)
