"""Inventory of the nodes and grains of a SCRAP cluster."""

from __future__ import annotations

DOCUMENTATION = r"""
name: grains
short_description: The nodes and grains of a cluster
description:
  - Reads the inventory with C(scrapctl inventory). Its groups are C(scrap_nodes), C(scrap_grains), and for the grains
    C(node_NAME), C(state_STATE) and C(KEY_VALUE) for each label.
  - The name of the configuration file must end with C(scrap.yml) or C(scrap.yaml).
author:
  - The SCRAP authors (@scrap)
options:
  plugin:
    description: The name of this plugin.
    required: true
    choices: [scrap.cluster.grains]
  optional:
    description:
      - Whether the inventory is empty, instead of an error, if this machine has no C(scrapctl) or no cluster is
        configured. For playbooks that create the cluster.
      - A cluster that does not answer is always an error.
    type: bool
    default: false
extends_documentation_fragment:
  - constructed
  - inventory_cache
  - scrap.cluster.scrapctl.plugin
"""

EXAMPLES = r"""
# inventory/grains.scrap.yml
plugin: scrap.cluster.grains

---
# Another cluster, and a group of the running grains for each user
plugin: scrap.cluster.grains
context: parents
keyed_groups:
  - prefix: running
    key: scrap_labels.owner if scrap_state == 'running' else ''
"""

import json
import subprocess
from typing import TYPE_CHECKING, Any

from ansible.errors import AnsibleParserError
from ansible.plugins.inventory import BaseInventoryPlugin, Cacheable, Constructable
from ansible.release import __version__ as ansible_version
from ansible_collections.scrap.cluster.plugins.module_utils.scrapctl import command_line

if TYPE_CHECKING:
    from ansible.inventory.data import InventoryData
    from ansible.parsing.dataloader import DataLoader

#: Options that the connection to a grain needs, too.
SHARED = {"scrapctl_path": "scrapctl_path", "server": "scrap_server", "context": "scrap_context"}
#: The beginning of the error of a scrapctl that has neither a context nor a local node.
NO_CLUSTER = "error: no cluster is configured"


def literal(value: object) -> object:
    """Return a value whose texts Ansible never evaluates as templates."""
    # From 2.19 on, Ansible evaluates only texts that are marked as trusted, and deprecates the opposite mark.
    if tuple(int(part) for part in ansible_version.split(".")[:2]) >= (2, 19):
        return value
    from ansible.utils.unsafe_proxy import wrap_var  # noqa: PLC0415

    return wrap_var(value)


class InventoryModule(BaseInventoryPlugin, Constructable, Cacheable):
    """Adds nodes and grains to the inventory."""

    NAME = "scrap.cluster.grains"

    def verify_file(self, path: str) -> bool:
        """Return whether this plugin can read the configuration file."""
        return super().verify_file(path) and path.endswith(("scrap.yml", "scrap.yaml"))

    def parse(
        self, inventory: InventoryData, loader: DataLoader, path: str, cache: bool = True
    ) -> None:
        """Add the hosts and groups."""
        super().parse(inventory, loader, path, cache)
        self._read_config_data(path)
        found = self._cached(path, cache=cache)
        variables = found.pop("_meta")["hostvars"]
        for name, group in found.items():
            self.inventory.add_group(name)
            for host in group["hosts"]:
                self.inventory.add_host(host, group=name)
        for host, values in variables.items():
            self._add_host(host, values)

    def _cached(self, path: str, *, cache: bool) -> dict[str, Any]:
        """Return the inventory from the cache, or from the cluster."""
        if not self.get_option("cache"):
            return self._read()
        key = self.get_cache_key(path)
        if not cache or key not in self._cache:
            self._cache[key] = self._read()
        return dict(self._cache[key])

    def _read(self) -> dict[str, Any]:
        options = {option: self.get_option(option) for option in SHARED}
        command = command_line(options["scrapctl_path"], options["server"], options["context"])
        try:
            output = subprocess.run(
                [*command, "-o", "json", "inventory", "--list"],
                capture_output=True,
                check=True,
                text=True,
            ).stdout
        except OSError as error:
            if isinstance(error, FileNotFoundError) and self.get_option("optional"):
                return {"_meta": {"hostvars": {}}}
            raise AnsibleParserError(f"cannot run scrapctl: {error}") from error
        except subprocess.CalledProcessError as error:
            if error.stderr.startswith(NO_CLUSTER) and self.get_option("optional"):
                return {"_meta": {"hostvars": {}}}
            raise AnsibleParserError(
                f"cannot read the inventory: {error.stderr.strip()}"
            ) from error
        found: dict[str, Any] = json.loads(output)
        return found

    def _add_host(self, host: str, variables: dict[str, Any]) -> None:
        if "ansible_connection" in variables:
            options = {SHARED[option]: self.get_option(option) for option in SHARED}
            given = {name: value for name, value in options.items() if value is not None}
            variables = {**variables, **given}
        values = {name: literal(value) for name, value in variables.items()}
        for name, value in values.items():
            self.inventory.set_variable(host, name, value)
        strict = self.get_option("strict")
        self._set_composite_vars(self.get_option("compose"), values, host, strict=strict)
        self._add_host_to_composed_groups(self.get_option("groups"), values, host, strict=strict)
        self._add_host_to_keyed_groups(self.get_option("keyed_groups"), values, host, strict=strict)
