#!/usr/bin/python
"""Imports a ZFS pool, or creates it on empty disks."""

from __future__ import annotations

DOCUMENTATION = r"""
module: zpool
short_description: Import a ZFS pool, or create it on empty disks
description:
  - Does nothing if the pool is imported. Otherwise imports a pool with this name, or creates it.
  - A disk is empty if its first and last 8 MiB contain only zeros. Partition tables, file systems, RAID and encryption
    all write there. The module never uses another disk, and never forces C(zpool).
author:
  - The SCRAP authors (@scrap)
options:
  name:
    description: The name of the pool.
    type: str
    required: true
  disks:
    description: The absolute paths of the disks or partitions. Pools to import are searched in their directories.
    type: list
    elements: path
    default: []
  layout:
    description: How a new pool uses the disks. A single disk has no layout.
    type: str
    choices: [mirror, raidz1, raidz2, raidz3, stripe]
    default: mirror
  properties:
    description: Properties of a new pool.
    type: dict
    default: {}
  dataset_properties:
    description: Properties of the root dataset of a new pool.
    type: dict
    default: {}
attributes:
  check_mode:
    description: Checks the disks. Without ZFS, the module cannot tell whether a disk with data contains the pool.
    support: full
  diff_mode:
    description: The module shows no differences.
    support: none
"""

EXAMPLES = r"""
- name: Create a mirror
  scrap.cluster.zpool:
    name: tank
    disks: [/dev/disk/by-id/ata-FIRST, /dev/disk/by-id/ata-SECOND]
    properties: {ashift: 12}
"""

RETURN = r"""
command:
  description: The arguments of C(zpool).
  returned: changed
  type: list
  elements: str
"""

import os
import re
import shlex
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule

MIB = 1024 * 1024
#: The size of the areas at both ends of a disk that must contain only zeros.
EDGE = 8 * MIB


def objection(disk: str) -> str | None:
    """Return the reason against a new pool on a disk, or None if the disk is empty."""
    try:
        with Path(disk).open("rb", buffering=0) as device:
            size = device.seek(0, os.SEEK_END)
            if size < 2 * EDGE:
                return f"{disk} has only {size} bytes. hint: correct its path"
            # Devices of FreeBSD only accept reads at the beginning of a sector.
            tail = (size - EDGE) // MIB * MIB
            areas = [(0, EDGE), (tail, size - tail)]
            if not any(os.pread(device.fileno(), n, at).strip(b"\0") for at, n in areas):
                return None
    except OSError as error:
        return f"cannot read {disk}: {error.strerror}. hint: correct its path"
    erase = f"dd if=/dev/zero of={shlex.quote(disk)} conv=notrunc"
    return (
        f"{disk} contains data. hint: choose another disk. To destroy the data instead, run"
        f" `{erase} bs={MIB} count={EDGE // MIB}` and"
        f" `{erase} bs=512 seek={tail // 512} count={(size - tail) // 512}`"
    )


def create_arguments(params: dict[str, Any]) -> list[str]:
    """Return the arguments of zpool that create the pool."""
    words = ["create"]
    for option, key in (("-o", "properties"), ("-O", "dataset_properties")):
        for name, value in params[key].items():
            # YAML reads `on` and `off` as booleans.
            text = ("off", "on")[value] if isinstance(value, bool) else value
            words += [option, f"{name}={text}"]
    words.append(params["name"])
    if len(params["disks"]) > 1 and params["layout"] != "stripe":
        words.append(params["layout"])
    return [*words, *params["disks"]]


def plan(module: AnsibleModule, zpool: str | None) -> list[str] | None:
    """Return the arguments of zpool, or None if the pool is imported."""
    name, disks = module.params["name"], module.params["disks"]
    if zpool:
        pools = module.run_command([zpool, "list", "-H", "-o", "name"], check_rc=True)[1]
        if name in pools.splitlines():
            return None
        folders = sorted({str(Path(disk).parent) for disk in disks})
        search = [word for folder in folders for word in ("-d", folder)]
        offered = module.run_command([zpool, "import", *search])[1]
        if name in re.findall(r"^\s*pool: (.*)$", offered, re.MULTILINE):
            return ["import", *search, name]
    if not disks:
        hint = "name its disks, or a free partition or logical volume, in zpool_disks"
        module.fail_json(msg=f"there is no pool {name}. hint: {hint}")
    if objections := [text for text in map(objection, disks) if text]:
        message = f"cannot create the pool {name}: {'. '.join(objections)}"
        if zpool:
            module.fail_json(msg=message)
        module.warn(f"unless ZFS finds the pool after its installation: {message}")
    return create_arguments(module.params)


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        argument_spec={
            "name": {"type": "str", "required": True},
            "disks": {"type": "list", "elements": "path", "default": []},
            "layout": {
                "type": "str",
                "choices": ["mirror", "raidz1", "raidz2", "raidz3", "stripe"],
                "default": "mirror",
            },
            "properties": {"type": "dict", "default": {}},
            "dataset_properties": {"type": "dict", "default": {}},
        },
        supports_check_mode=True,
    )
    module.run_command_environ_update = {"LC_ALL": "C"}
    for disk in module.params["disks"]:
        if not Path(disk).is_absolute():
            module.fail_json(msg=f"{disk} is no absolute path. hint: see /dev/disk/by-id")
    zpool = module.get_bin_path("zpool", required=not module.check_mode)
    arguments = plan(module, zpool)
    if arguments is None:
        module.exit_json(changed=False)
    elif not module.check_mode:
        status, _, errors = module.run_command([zpool, *arguments])
        if status != 0:
            command = shlex.join(["zpool", *arguments])
            module.fail_json(msg=f"`{command}` failed: {errors.strip()}", rc=status)
    module.exit_json(changed=True, command=arguments)


if __name__ == "__main__":
    main()
