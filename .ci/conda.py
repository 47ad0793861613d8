"""Installs packages of conda-forge into a directory: `conda.py DIRECTORY PACKAGE...`."""

import asyncio
import os
import sys

import rattler  # type: ignore[import-not-found]  # `.ci/tools` installs it, but not for mypy


async def install(directory: str, packages: list[str]) -> None:
    """Install the newest matching packages that run on this machine, with their dependencies."""
    machine = rattler.VirtualPackage.detect()
    records = await rattler.solve(["conda-forge"], packages, virtual_packages=machine)
    await rattler.install(records, directory, show_progress=False)


if __name__ == "__main__":
    asyncio.run(install(sys.argv[1], sys.argv[2:]))
    # The threads of rattler can crash the interpreter while it shuts down.
    os._exit(0)
