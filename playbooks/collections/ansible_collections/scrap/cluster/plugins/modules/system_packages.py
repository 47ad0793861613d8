#!/usr/bin/python
"""Installs the missing packages of Debian or FreeBSD."""

from __future__ import annotations

DOCUMENTATION = r"""
module: system_packages
short_description: Install the missing packages of Debian or FreeBSD
description:
  - Installs packages without their recommendations. Never upgrades an installed one of them, and never removes one.
  - On Debian, a package is not missing if an installed one provides it.
  - Updates the lists of packages only if a package is missing. Unlike M(ansible.builtin.package), it therefore works
    in check mode on a machine without lists, and needs neither C(python3-apt) nor another collection.
author:
  - The SCRAP authors (@scrap)
options:
  names:
    description: The packages.
    type: list
    elements: str
    required: true
  default_release:
    description: The suite that apt prefers, such as V(bookworm-backports).
    type: str
attributes:
  check_mode:
    description: Reports the missing packages, but not whether they are available.
    support: full
  diff_mode:
    description: Shows the missing packages.
    support: full
"""

EXAMPLES = r"""
- name: Install the client of NUT
  scrap.cluster.system_packages:
    names: [nut-client]
"""

RETURN = r"""
missing:
  description: The packages that were missing.
  returned: success
  type: list
  elements: str
"""

import platform

from ansible.module_utils.basic import AnsibleModule

APT = ["apt-get", "--yes", "--quiet", "-o", "DPkg::Lock::Timeout=300"]
APT_INSTALL = [
    *APT,
    *("-o", "Dpkg::Options::=--force-confdef", "-o", "Dpkg::Options::=--force-confold"),
    *("--no-install-recommends", "--no-remove", "install"),
]


def is_installed(module: AnsibleModule, name: str) -> bool:
    """Return whether a completely installed package has or provides this name."""
    if platform.system() == "FreeBSD":
        # Without -N, pkg would install itself, also in check mode.
        commands = (["pkg", "-N"], ["pkg", "info", "--exists", name])
        return all(module.run_command(command)[0] == 0 for command in commands)
    # On Proxmox VE, lxc-pve provides lxc, and conflicts with it.
    query = ["dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Package} ${Provides}\n"]
    lines = module.run_command(query)[1].replace(",", " ").splitlines()
    return any(line.startswith("installed ") and name in line.split() for line in lines)


def install(module: AnsibleModule, names: list[str]) -> None:
    """Install packages, or end the module with an error."""
    module.run_command_environ_update = {
        "ASSUME_ALWAYS_YES": "yes",
        "DEBIAN_FRONTEND": "noninteractive",
    }
    update_errors = ""
    if platform.system() == "FreeBSD":
        command = ["pkg", "install", *names]
    else:
        # A source that does not answer matters only if the installation fails.
        update_errors = module.run_command([*APT, "update"])[2]
        command = [*APT_INSTALL, *names]
        if module.params["default_release"]:
            command += ["--target-release", module.params["default_release"]]
    status, output, errors = module.run_command(command)
    if status != 0:
        reason = (update_errors + errors).strip()
        module.fail_json(msg=f"cannot install {', '.join(names)}: {reason}", stdout=output)


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        argument_spec={
            "names": {"type": "list", "elements": "str", "required": True},
            "default_release": {"type": "str"},
        },
        supports_check_mode=True,
    )
    missing = [name for name in module.params["names"] if not is_installed(module, name)]
    if missing and not module.check_mode:
        install(module, missing)
    difference = {"before": "", "after": "".join(f"{name}\n" for name in missing)}
    module.exit_json(changed=bool(missing), missing=missing, diff=difference)


if __name__ == "__main__":
    main()
