#!/usr/bin/python
"""Waits until a SCRAP cluster is in a state."""

from __future__ import annotations

DOCUMENTATION = r"""
module: wait
short_description: Wait until a cluster is healthy and its copies are fresh
description:
  - Waits until the cluster has a leader, and all given conditions hold at the same time. Changes nothing.
  - Also waits while the cluster does not answer, for example because the local daemon restarts.
  - When the time is over, the error lists the conditions that do not hold.
author:
  - The SCRAP authors (@scrap)
options:
  node:
    description: A node that must be online.
    type: str
  version:
    description: The version of the daemon that must run on O(node).
    type: str
  healthy:
    description: Whether C(scrapctl status) must show no problem. Then no copy is older than its policy allows.
    type: bool
    default: false
  fresh:
    description:
      - Whether the copies from and to O(node) must contain everything that was written before the task began.
      - Applies to running grains, and to the volumes that they can write. It takes as long as C(replicate.every) of
        their policies.
    type: bool
    default: false
  timeout:
    description: The maximum time to wait, in seconds.
    type: int
    default: 300
extends_documentation_fragment:
  - scrap.cluster.scrapctl
  - scrap.cluster.read_only
"""

EXAMPLES = r"""
- name: Wait until ben is back after a reboot
  scrap.cluster.wait:
    node: ben
    healthy: true
    fresh: true
"""

RETURN = r"""
elapsed:
  description: The time that the module has waited, in seconds.
  returned: success
  type: float
"""

import time
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.scrap.cluster.plugins.module_utils import scrapctl

POLL_SECONDS = 1
#: Exit statuses of scrapctl that waiting does not change: not found, and denied.
FINAL = (3, 4)


class NoAnswerError(Exception):
    """The cluster cannot answer at present."""


def ask(module: AnsibleModule, *arguments: str) -> Any:  # noqa: ANN401
    """Return the output of scrapctl."""
    status, output, errors = scrapctl.run(module, "--timeout", "10s", *arguments)
    if status in FINAL:
        module.fail_json(msg=errors, rc=status)
    if output is None:
        raise NoAnswerError(errors)
    return output


def changing_data(module: AnsibleModule) -> list[dict[str, Any]]:
    """Return the running grains, and the volumes that they can write."""
    grains = [it for it in ask(module, "ls") if it["status"]["state"] == "running"]
    mounts = [mount for it in grains for mount in it["spec"].get("volumes", [])]
    names = {it["name"] for it in mounts if "name" in it and not it.get("readOnly")}
    volumes = ask(module, "volume", "ls") if names else []
    return grains + [it for it in volumes if it["metadata"]["name"] in names]


def old_copies(grains: list[dict[str, Any]], node: str, elapsed_ms: float) -> list[str]:
    """Describe the copies from and to a node that are older than the beginning of the wait."""
    return [
        f"the copy of {grain['metadata']['name']} on {copy['node']} has not been updated yet"
        for grain in grains
        for copy in grain["status"].get("copies", [])
        if node in (grain["status"]["node"], copy["node"])
        and (copy.get("lagMs") is None or copy["lagMs"] > elapsed_ms)
    ]


def unmet_conditions(module: AnsibleModule, elapsed_ms: float) -> list[str]:
    """Return the conditions that do not hold."""
    cluster = ask(module, "status")
    if not cluster.get("leader"):
        return ["the cluster has no leader", *cluster["reasons"]]
    unmet = []
    if module.params["healthy"] and cluster["health"] != "healthy":
        unmet += [f"the cluster is {cluster['health']}", *cluster["reasons"]]
    if module.params["node"]:
        # The cluster also accepts the former name of a renamed node.
        node = ask(module, "api", "get", f"/v1/nodes/{module.params['node']}")
        name, state = node["metadata"]["name"], node["status"]["state"]
        if state != "online":
            unmet.append(f"node {name} is {state}")
        version = node["status"]["facts"]["version"]
        if module.params["version"] not in (None, version):
            unmet.append(f"node {name} still runs the version {version}")
        if module.params["fresh"]:
            unmet += old_copies(changing_data(module), name, elapsed_ms)
    return unmet


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        argument_spec={
            "node": {"type": "str"},
            "version": {"type": "str"},
            "healthy": {"type": "bool", "default": False},
            "fresh": {"type": "bool", "default": False},
            "timeout": {"type": "int", "default": 300},
            **scrapctl.OPTIONS,
        },
        required_if=[("fresh", True, ["node"])],
        required_by={"version": "node"},
        supports_check_mode=True,
    )
    start = time.monotonic()
    while True:
        try:
            unmet = unmet_conditions(module, (time.monotonic() - start) * 1000)
        except NoAnswerError as error:
            unmet = [str(error)]
        elapsed = time.monotonic() - start
        if not unmet:
            module.exit_json(elapsed=round(elapsed, 1))
        if elapsed >= module.params["timeout"]:
            module.fail_json(
                msg=f"the cluster is not ready after {elapsed:.0f} s: {'; '.join(unmet)}."
                " hint: `scrapctl status` shows what helps, and `journalctl -u scrapd` shows why"
                " a daemon does not start"
            )
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    main()
