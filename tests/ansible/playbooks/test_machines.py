"""Tests the decisions of the plugins for machines. tests/ansible/roles/nodes runs them on real ones."""

from __future__ import annotations

import json
import re
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from ansible.errors import AnsibleLookupError
from ansible_collections.scrap.cluster.plugins.lookup import package
from ansible_collections.scrap.cluster.plugins.modules import node_info, wait, zpool

if TYPE_CHECKING:
    from pathlib import Path

FILES = [
    "scrap_0.9.0_amd64.deb",
    "scrap_0.10.0-rc.1_amd64.deb",
    "scrap_0.10.0_amd64.deb",
    "scrap-0.10.0-linux-amd64.tar.gz",
    "scrap_0.9.0_arm64.deb",
    "scrap-0.11.0-linux-arm64.tar.gz",
    "scrap-0.12.0-freebsd-arm64.tar.gz",
]
BOTH = ["deb", "archive"]


@pytest.fixture
def packages(tmp_path: Path) -> Path:
    """Return a directory with empty packages."""
    for name in FILES:
        (tmp_path / name).touch()
    return tmp_path


@pytest.mark.parametrize(
    ("wanted", "name"),
    [
        (("Linux", "amd64", BOTH, ""), "scrap_0.10.0_amd64.deb"),
        (("Linux", "x86_64", ["archive", "deb"], ""), "scrap-0.10.0-linux-amd64.tar.gz"),
        (("Linux", "amd64", BOTH, "0.9.0"), "scrap_0.9.0_amd64.deb"),
        (("Linux", "aarch64", BOTH, ""), "scrap-0.11.0-linux-arm64.tar.gz"),
        (("Linux", "arm64", ["deb"], ""), "scrap_0.9.0_arm64.deb"),
        (("FreeBSD", "arm64", BOTH, ""), "scrap-0.12.0-freebsd-arm64.tar.gz"),
    ],
)
def test_lookup_selects_the_newest_package_that_fits(
    packages: Path, wanted: tuple[str, str, list[str], str], name: str
) -> None:
    """Versions are compared as numbers."""
    assert package.select(packages, *wanted)["path"] == str(packages / name)


@pytest.mark.parametrize(
    ("system", "architecture", "text"),
    [
        ("Linux", "armv7l", "on armhf. hint: run `make packages`"),
        ("FreeBSD", "amd64", "only on Linux"),
    ],
)
def test_lookup_explains_a_missing_package(
    packages: Path, system: str, architecture: str, text: str
) -> None:
    """The hint depends on the operating system."""
    with pytest.raises(AnsibleLookupError, match=text):
        package.select(packages, system, architecture, BOTH, "")


@pytest.mark.parametrize("offset", [0, zpool.EDGE - 1, -zpool.EDGE, -1])
def test_disk_with_data_is_refused_until_the_hint_has_run(tmp_path: Path, offset: int) -> None:
    """The size of the disk is no multiple of 1 MiB."""
    disk, size = tmp_path / "a disk", 20 * zpool.MIB + 512
    with disk.open("wb") as file:
        file.truncate(size)
        file.seek(offset % size)
        file.write(b"x")
    text = zpool.objection(str(disk)) or ""
    assert "contains data" in text
    for command in re.findall("`(.*?)`", text):
        subprocess.run(["/bin/sh", "-c", command], check=True, capture_output=True)
    assert (zpool.objection(str(disk)), disk.stat().st_size) == (None, size)


def test_missing_disk_is_refused(tmp_path: Path) -> None:
    """The error names the reason."""
    assert "No such file" in (zpool.objection(str(tmp_path / "none")) or "")


@pytest.mark.parametrize(
    ("disks", "layout", "words"),
    [("a", "mirror", "a"), ("a b", "mirror", "mirror a b"), ("a b", "stripe", "a b")],
)
def test_pool_has_a_layout_only_with_several_disks(disks: str, layout: str, words: str) -> None:
    """Booleans become `on` and `off`."""
    properties = {"properties": {"ashift": 12}, "dataset_properties": {"atime": False}}
    params = {"name": "tank", "disks": disks.split(), "layout": layout, **properties}
    command = " ".join(zpool.create_arguments(params))
    assert command == f"create -o ashift=12 -O atime=off tank {words}"


def test_settings_are_read_from_their_sections(tmp_path: Path) -> None:
    """Comments and keys of other sections do not count."""
    config = tmp_path / "scrapd.toml"
    config.write_text(
        f'data_dir = \'{tmp_path}\'\nname="ada" # "ben"\n[labels]\nrole = "x"\n'
        '[host] # storage\ndatasets = "zfs"\n#runtime = "lxc"\n'
    )
    found = node_info.membership(config, [])
    changed = {"data_dir": str(tmp_path), "name": "ada", "host.datasets": "zfs"}
    assert found["settings"] == {**node_info.FIXED, **changed}
    assert (found["identity"], found["running"]) == (None, False)


def test_node_without_a_configuration_keeps_its_identity(tmp_path: Path) -> None:
    """Otherwise the role `join` could create a second cluster."""
    (tmp_path / "node.json").write_text(json.dumps({"cluster": "home"}))
    found = node_info.membership(tmp_path / "none.toml", [str(tmp_path)])
    assert (found["settings"], found["identity"]) == (None, {"cluster": "home"})


@pytest.mark.parametrize(
    ("owner", "copy", "is_old"),
    [
        ("ada", {"node": "ben", "lagMs": 6000}, True),
        ("ben", {"node": "ada", "lagMs": 6000}, True),
        ("ada", {"node": "ben", "lagMs": None}, True),
        ("ada", {"node": "ben", "lagMs": 4000}, False),
        ("ben", {"node": "cleo", "lagMs": 6000}, False),
    ],
)
def test_copy_is_fresh_if_it_is_newer_than_the_wait(
    owner: str, copy: dict[str, Any], is_old: bool
) -> None:
    """Only copies from and to the node count."""
    grain = {
        "metadata": {"name": "web"},
        "status": {"node": owner, "copies": [copy]},
    }
    assert bool(wait.old_copies([grain], "ada", 5000)) == is_old
