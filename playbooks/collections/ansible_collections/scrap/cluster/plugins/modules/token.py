#!/usr/bin/python
"""Creates a token for a SCRAP cluster."""

from __future__ import annotations

DOCUMENTATION = r"""
module: token
short_description: Create a token, and revoke the previous one with its name
description:
  - The cluster shows the secret of a token only once. The module therefore creates a new token each time. Run it only
    if the program that needs the token has no valid one.
  - The result contains the secret, so set C(no_log) for the task. Needs the role C(admin).
author:
  - The SCRAP authors (@scrap)
options:
  name:
    description: The name of the token.
    type: str
    required: true
  role:
    description: The role of the token.
    type: str
    required: true
    choices: [integration, viewer, operator, admin]
  expires:
    description: How long the token is valid, at most V(3650d).
    type: str
    default: 365d
extends_documentation_fragment:
  - scrap.cluster.scrapctl
attributes:
  check_mode:
    description: Reports a change, and returns empty secrets.
    support: full
  diff_mode:
    description: The module shows no differences.
    support: none
"""

EXAMPLES = r"""
- name: Create a token for a dashboard
  scrap.cluster.token:
    name: dashboard
    role: integration
  register: created
  no_log: true
"""

RETURN = r"""
bearer:
  description: The token, for the header C(Authorization).
  returned: success
  type: str
connection:
  description: The connection string, for C(scrapctl context add).
  returned: success
  type: str
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.scrap.cluster.plugins.module_utils import scrapctl

#: Exit status of scrapctl if a token with this name exists.
CONFLICT = 5


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        argument_spec={
            "name": {"type": "str", "required": True},
            "role": {
                "type": "str",
                "required": True,
                "choices": ["integration", "viewer", "operator", "admin"],
            },
            "expires": {"type": "str", "default": "365d"},
            **scrapctl.OPTIONS,
        },
        supports_check_mode=True,
    )
    if module.check_mode:
        module.exit_json(changed=True, bearer="", connection="")
    name, role, expires = (module.params[key] for key in ("name", "role", "expires"))
    create = ["token", "create", name, "--role", role, "--expires", expires]
    status, created, errors = scrapctl.run(module, *create)
    if status == CONFLICT:
        status, _, errors = scrapctl.run_for_text(module, "token", "revoke", name)
        if status == 0:
            status, created, errors = scrapctl.run(module, *create)
    if status != 0:
        module.fail_json(msg=errors, rc=status)
    module.exit_json(changed=True, bearer=created["bearer"], connection=created["pass"])


if __name__ == "__main__":
    main()
