"""Selects a package of SCRAP from a directory."""

from __future__ import annotations

DOCUMENTATION = r"""
name: package
short_description: Select a package of SCRAP for a machine
description:
  - Returns the newest file C(scrap_VERSION_ARCH.deb) or C(scrap-VERSION-SYSTEM-ARCH.tar.gz) of a directory that fits a
    machine. Fails if there is none.
author:
  - The SCRAP authors (@scrap)
options:
  _terms:
    description: The directory.
    required: true
  system:
    description: The operating system, as C(uname -s) prints it.
    type: str
    required: true
  architecture:
    description: The architecture, as C(dpkg --print-architecture) or C(uname -m) prints it.
    type: str
    required: true
  formats:
    description: The possible formats. If a version exists in both, the first one is selected.
    type: list
    elements: str
    default: [deb, archive]
  version:
    description: The version in the name of the file. By default, the newest one.
    type: str
    default: ""
"""

EXAMPLES = r"""
- name: Show the package for a Raspberry Pi
  ansible.builtin.debug:
    msg: "{{ lookup('scrap.cluster.package', 'packages', system='Linux', architecture='arm64').path }}"
"""

RETURN = r"""
_list:
  description: One package, with the keys C(path), C(format), C(version) and C(sha256).
  type: list
  elements: dict
"""

import hashlib
import re
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleLookupError
from ansible.plugins.lookup import LookupBase

#: The names of each architecture. The first one is that of Debian.
ARCHITECTURES = [("amd64", "x86_64"), ("arm64", "aarch64"), ("armhf", "armv7", "armv7l")]


def select(
    folder: Path, system: str, architecture: str, formats: list[str], version: str
) -> dict[str, str]:
    """Return the newest package that fits."""
    system = system.lower()
    names = next((names for names in ARCHITECTURES if architecture in names), (architecture,))
    versions = re.escape(version) or r"\d.*"
    machine = "|".join(map(re.escape, names))
    patterns = {"archive": rf"scrap-({versions})-{re.escape(system)}-(?:{machine})\.tar\.gz"}
    if system == "linux":
        patterns["deb"] = rf"scrap_({versions})_(?:{machine})\.deb"
    found = [
        {"path": str(path), "format": kind, "version": match[1]}
        for kind in formats
        for path in sorted(folder.glob("scrap*"))
        if kind in patterns and (match := re.fullmatch(patterns[kind], path.name))
    ]
    if not found:
        raise AnsibleLookupError(missing(folder, system, names[0], version))
    package = max(found, key=lambda package: version_key(package["version"]))
    return {**package, "sha256": hashlib.sha256(Path(package["path"]).read_bytes()).hexdigest()}


def version_key(version: str) -> tuple[list[int], bool, list[int]]:
    """Return a key that sorts versions. ``1.0~rc1`` and ``1.0-rc1`` come before ``1.0``."""
    release, suffix = re.findall(r"^([\d.]*)(.*)", version)[0]
    is_final = re.match(r"~|-[a-z]", suffix) is None
    numbers = [[int(number) for number in re.findall(r"\d+", part)] for part in (release, suffix)]
    return numbers[0], is_final, numbers[1]


def missing(folder: Path, system: str, architecture: str, version: str) -> str:
    """Return the error for a directory without a package that fits."""
    hint = "run `make packages`, or set scrap_packages to the directory with the packages"
    if system != "linux":
        hint = (
            f"SCRAP has no packages for {system}, because scrapd runs only on Linux. To install a"
            f" build of your own, add it as scrap-VERSION-{system}-{architecture}.tar.gz"
        )
    wanted = f"SCRAP {version}".strip()
    return f"{folder} contains no package of {wanted} for {system} on {architecture}. hint: {hint}"


class LookupModule(LookupBase):
    """Returns the package for a machine."""

    def run(
        self, terms: list[str], variables: dict[str, Any] | None = None, **options: object
    ) -> list[dict[str, str]]:
        """Select a package from each directory."""
        self.set_options(var_options=variables, direct=options)
        wanted = [self.get_option(key) for key in ("system", "architecture", "formats", "version")]
        return [select(Path(term).expanduser().resolve(), *wanted) for term in terms]
