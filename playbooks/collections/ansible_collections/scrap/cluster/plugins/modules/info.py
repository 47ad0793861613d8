#!/usr/bin/python
"""Returns the state of a SCRAP cluster."""

from __future__ import annotations

DOCUMENTATION = r"""
module: info
short_description: Return the state of a cluster
description:
  - Returns the health of the cluster, its nodes and its grains. Changes nothing.
author:
  - The SCRAP authors (@scrap)
options:
  gather:
    description: What to return. A token for the grains of one user can only read V(grains).
    type: list
    elements: str
    choices: [cluster, nodes, grains, volumes, devices, templates, authority]
    default: [cluster, nodes, grains]
extends_documentation_fragment:
  - scrap.cluster.scrapctl
  - scrap.cluster.read_only
"""

EXAMPLES = r"""
- name: Read the state of the cluster
  scrap.cluster.info:
  register: scrap

- name: Stop if the cluster is not healthy
  ansible.builtin.assert:
    that: scrap.cluster.health == 'healthy'
    fail_msg: "{{ scrap.cluster.reasons | join(', ') }}"
"""

RETURN = r"""
cluster:
  description: Health of the cluster, as C(scrapctl -o json status) prints it.
  returned: if requested
  type: dict
nodes:
  description: Nodes, as C(scrapctl -o json node ls) prints them.
  returned: if requested
  type: list
  elements: dict
grains:
  description: Grains, as C(scrapctl -o json ls) prints them.
  returned: if requested
  type: list
  elements: dict
volumes:
  description: Shared volumes, as C(scrapctl -o json volume ls) prints them.
  returned: if requested
  type: list
  elements: dict
devices:
  description: Devices of all nodes, as C(scrapctl -o json node devices) prints them.
  returned: if requested
  type: list
  elements: dict
templates:
  description: Templates, as C(scrapctl -o json template ls) prints them.
  returned: if requested
  type: list
  elements: dict
authority:
  description: The certificate of the cluster, in the format PEM.
  returned: if requested
  type: str
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.scrap.cluster.plugins.module_utils import scrapctl

COMMANDS = {
    "cluster": ["status"],
    "nodes": ["node", "ls"],
    "grains": ["ls"],
    "volumes": ["volume", "ls"],
    "devices": ["node", "devices"],
    "templates": ["template", "ls"],
    "authority": ["api", "get", "/v1/authority"],
}


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        argument_spec={
            "gather": {
                "type": "list",
                "elements": "str",
                "choices": list(COMMANDS),
                "default": ["cluster", "nodes", "grains"],
            },
            **scrapctl.OPTIONS,
        },
        supports_check_mode=True,
    )
    found = {}
    for part in module.params["gather"]:
        run = scrapctl.run_for_text if part == "authority" else scrapctl.run
        status, found[part], errors = run(module, *COMMANDS[part])
        # `status` also fails if the cluster is in a critical state.
        if status != 0 and not found[part]:
            module.fail_json(msg=errors, rc=status)
    module.exit_json(**found)


if __name__ == "__main__":
    main()
