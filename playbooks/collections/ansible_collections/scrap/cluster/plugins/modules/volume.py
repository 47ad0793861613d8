#!/usr/bin/python
"""Creates, changes and removes a shared volume of a SCRAP cluster."""

from __future__ import annotations

DOCUMENTATION = r"""
module: volume
short_description: Create, change, remove or release a shared volume
description:
  - Manages a volume, which several grains can mount with C(spec.volumes) in their manifests.
  - An existing volume keeps each setting that the task omits. With M(scrap.cluster.apply) and a manifest of the kind
    C(Volume), it gets the default instead.
version_added: 0.1.6
author:
  - The SCRAP authors (@scrap)
options:
  name:
    description: The name of the volume. No grain may have it.
    type: str
    required: true
  state:
    description:
      - V(present) creates or changes the volume, and waits until a node has it. It restores nothing from the trash.
      - V(absent) moves it to the trash for 7 days. An adopted dataset gets its name back only after this time.
      - V(released) gives an adopted dataset back immediately, with its present files. It permanently deletes the copies
        and the snapshots of SCRAP.
      - V(absent) and V(released) fail while a grain mounts the volume.
    type: str
    choices: [present, absent, released]
    default: present
  size:
    description: The limit for its files, such as V(500GiB), or V(unlimited). A new volume has no limit.
    type: str
  policy:
    description: The policy for its copies, failover, snapshots and backups. A new volume has V(standard).
    type: str
  labels:
    description: All labels of the volume.
    type: dict
  placement:
    description: The requirements and preferences for its node, as in the manifest of a grain.
    type: dict
  pool:
    description: The pool that it prefers, from C(scrapd_pools) of the nodes. Existing data stays in its pool.
    type: str
  adopt:
    description: An existing ZFS dataset that becomes the new volume, without a copy. Needs the role C(admin).
    type: dict
    suboptions:
      node:
        description: The node that has the dataset.
        type: str
        required: true
      dataset:
        description: The name of the dataset. It leaves its mountpoint until the volume is released.
        type: str
        required: true
  timeout:
    description: The maximum time to wait, such as V(5m). By default, this is 30 minutes.
    type: str
extends_documentation_fragment:
  - scrap.cluster.scrapctl
attributes:
  check_mode:
    description: The cluster computes what would change. It does not check that the dataset of O(adopt) exists.
    support: full
  diff_mode:
    description: Shows the changed fields.
    support: full
"""

EXAMPLES = r"""
- name: Create a volume for photos
  scrap.cluster.volume:
    name: photos
    size: 500GiB

- name: Make the dataset with the films a volume
  scrap.cluster.volume:
    name: films
    adopt: {node: ada, dataset: tank/films}

- name: Give the dataset back
  scrap.cluster.volume:
    name: films
    state: released
"""

RETURN = r"""
volume:
  description: The volume after the task, as C(scrapctl -o json volume info) prints it, or null if it does not exist.
  returned: success
  type: dict
"""

from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.scrap.cluster.plugins.module_utils import manifests, scrapctl


def find(module: AnsibleModule, *options: str) -> list[dict[str, Any]]:
    """Return the volumes with the name of the task. Only the trash can have several."""
    volumes = scrapctl.call(module, "volume", "ls", *options)
    return [it for it in volumes if it["metadata"]["name"] == module.params["name"]]


def manifest(params: dict[str, Any], volume: dict[str, Any]) -> dict[str, Any]:
    """Return the manifest of a volume with the options that the task sets."""
    given = {key: value for key, value in params.items() if value is not None}

    def merge(part: str, *keys: str) -> dict[str, Any]:
        values = {**volume.get(part, {}), **given}
        return {key: values[key] for key in keys if key in values}

    metadata = merge("metadata", "name", "labels", "annotations")
    spec = {
        **volume.get("spec", {}),
        **merge("spec", "size", "policy", "placement", "pool", "adopt"),
    }
    if spec.get("size") == "unlimited":
        del spec["size"]
    return {"apiVersion": "scrap/v1", "kind": "Volume", "metadata": metadata, "spec": spec}


def main() -> None:
    """Run the module."""
    required = {"type": "str", "required": True}
    module = AnsibleModule(
        argument_spec={
            "name": required,
            "state": {"choices": ["present", "absent", "released"], "default": "present"},
            "size": {"type": "str"},
            "policy": {"type": "str"},
            "labels": {"type": "dict"},
            "placement": {"type": "dict"},
            "pool": {"type": "str"},
            "adopt": {"type": "dict", "options": {"node": required, "dataset": required}},
            "timeout": {"type": "str"},
            **scrapctl.OPTIONS,
        },
        supports_check_mode=True,
    )
    name, state, timeout = (module.params[key] for key in ("name", "state", "timeout"))
    options = ["--timeout", timeout] if timeout else []
    if module.check_mode:
        options.append("--dry-run")
    volume = next(iter(find(module)), None)
    items, status, errors = [], 0, ""
    if state == "present":
        data = manifests.documents([manifest(module.params, volume or {})])
        status, applied, errors = scrapctl.run(module, "apply", "--file", "-", *options, data=data)
        applied = applied or {"items": []}
        for note in applied.get("notes", []):
            module.warn(note)
        items = applied["items"]
    elif volume:
        verb, action = ("rm", "removed") if state == "absent" else ("release", "released")
        scrapctl.call(module, "volume", verb, name, "--yes", *options)
        items = [{"kind": "Volume", "name": name, "action": action}]
    elif state == "released" and any("adopt" in it["spec"] for it in find(module, "--trashed")):
        module.fail_json(
            msg=f"cannot release volume {name}: it is in the trash."
            f" hint: restore it first with `scrapctl undelete {name}`"
        )
    diff = manifests.differences(items)
    if status != 0:
        # The cluster keeps a new volume although no node can take it.
        module.fail_json(msg=errors, rc=status, changed=bool(diff), diff=diff)
    if diff and not module.check_mode:
        volume = next(iter(find(module)), None)
    elif not diff and volume and volume["status"]["state"] == "pending":
        module.fail_json(msg=f"volume {name} has no node. hint: scrapctl place {name} --explain")
    module.exit_json(changed=bool(diff), diff=diff, volume=volume)


if __name__ == "__main__":
    main()
