"""Tests the inventory plugin."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from ansible.inventory.manager import InventoryManager
from ansible.parsing.dataloader import DataLoader

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from conftest import Scrapctl

LABEL = "{{ 'a template' }}"
INVENTORY = {
    "_meta": {
        "hostvars": {
            "ada": {"ansible_host": "192.168.1.11"},
            "web": {"ansible_connection": "scrap.cluster.grain", "scrap_labels": {"app": LABEL}},
        }
    },
    "scrap_nodes": {"hosts": ["ada"]},
    "scrap_grains": {"hosts": ["web"]},
    "state_stopped": {"hosts": ["web"]},
}


def read(scrapctl: Scrapctl, folder: Path, **options: Any) -> InventoryManager:  # noqa: ANN401
    """Read an inventory with these options."""
    config = folder / "grains.scrap.yml"
    options = {"plugin": "scrap.cluster.grains", "scrapctl_path": str(scrapctl.path), **options}
    config.write_text(json.dumps(options))
    return InventoryManager(loader=DataLoader(), sources=[str(config)])


def test_hosts_have_the_groups_and_variables_of_scrapctl(
    scrapctl: Callable[[str], Scrapctl], tmp_path: Path
) -> None:
    """The options that select the cluster are also used for the connection."""
    fake = scrapctl(f"cat <<'END'\n{json.dumps(INVENTORY)}\nEND")
    groups = [{"key": "scrap_labels.app", "prefix": "app"}]
    inventory = read(fake, tmp_path, context="home", keyed_groups=groups)
    assert fake.calls() == ["--quiet --context home -o json inventory --list"]
    hosts = {name: [str(host) for host in inventory.get_hosts(name)] for name in inventory.groups}
    assert hosts["scrap_nodes"] == ["ada"]
    assert hosts["scrap_grains"] == hosts["state_stopped"] == ["web"]
    web = inventory.get_host("web").get_vars()
    assert (web["scrap_context"], web["scrap_labels"]["app"]) == ("home", LABEL)
    assert "scrap_context" not in inventory.get_host("ada").get_vars()
    # The label is not evaluated as a template.
    assert "app_____a_template____" in hosts


def test_cached_inventory_is_read_once(scrapctl: Callable[[str], Scrapctl], tmp_path: Path) -> None:
    """A refresh reads it again."""
    fake = scrapctl(f"cat <<'END'\n{json.dumps(INVENTORY)}\nEND")
    cache = {"cache": True, "cache_plugin": "jsonfile", "cache_connection": str(tmp_path / "cache")}
    for _ in range(2):
        inventory = read(fake, tmp_path, **cache)
        assert inventory.get_host("web") is not None
    assert len(fake.calls()) == 1
    inventory.refresh_inventory()
    assert len(fake.calls()) == 2


def test_failure_names_its_cause(
    scrapctl: Callable[[str], Scrapctl],
    tmp_path: Path,
    capsys: Any,  # noqa: ANN401
) -> None:
    """The message of scrapctl is shown."""
    read(scrapctl("echo 'error: no node answers' >&2; exit 6"), tmp_path)
    assert "no node answers" in " ".join(capsys.readouterr().err.split())


def test_optional_inventory_ignores_only_a_missing_cluster(
    scrapctl: Callable[[str], Scrapctl],
    tmp_path: Path,
    capsys: Any,  # noqa: ANN401
) -> None:
    """A cluster that does not answer stays an error."""
    missing = scrapctl("echo 'error: no cluster is configured' >&2; exit 2")
    read(missing, tmp_path, optional=True)
    read(missing, tmp_path, optional=True, scrapctl_path=str(tmp_path / "none"))
    assert capsys.readouterr().err == ""
    read(scrapctl("echo 'error: no majority' >&2; exit 6"), tmp_path, optional=True)
    assert "no majority" in " ".join(capsys.readouterr().err.split())
