#!/usr/bin/python
"""Creates and changes objects of a SCRAP cluster from manifests and compose files."""

from __future__ import annotations

DOCUMENTATION = r"""
module: apply
short_description: Create and change grains and volumes from manifests and compose files
description:
  - Applies all manifests as one change, or none of them.
  - Waits until the grains of the manifests run, and fails if one cannot run.
  - A compose project becomes one grain. The values of its variables are stored in a secret, so the result shows only
    that the name of this secret changes.
author:
  - The SCRAP authors (@scrap)
options:
  src:
    description:
      - Files or directories with manifests or compose files. Relative paths begin at the directory of the playbook.
      - A file named C(compose.yaml) or C(docker-compose.yml) begins a project. Other compose files override the one
        before them.
      - Either O(src) or O(manifests) is required.
    type: list
    elements: path
  manifests:
    description: The manifests themselves.
    type: list
    elements: dict
  variables:
    description:
      - Variables for the compose files. They take precedence over C(.env).
      - Ansible hides these values wherever they occur in the result. For values that are not secret, such as a tag, use
        the keyword C(environment).
    type: dict
    default: {}
    version_added: 0.1.6
  notifier_urls:
    description:
      - The URLs of notifiers in O(manifests), by their names. Further lines of a value are headers. Ansible hides these
        values in the result.
      - Leave out C(spec.secret) in these manifests. The module stores each value as the secret C(notifier-NAME-HASH),
        and removes the secret of the previous value.
      - Viewers can see the hash and test guesses against it, so use a long and random password or token.
    type: dict
    version_added: 0.1.6
  recursive:
    description: Whether to read subdirectories of O(src), too.
    type: bool
    default: false
  prune:
    description:
      - A label, as C(key=value). Grains that have it go to the trash if no manifest contains them. Volumes stay.
    type: str
  wait:
    description: Whether to wait until the grains run.
    type: bool
    default: true
  timeout:
    description: The maximum time to wait, such as V(5m). By default, this is 30 minutes.
    type: str
extends_documentation_fragment:
  - scrap.cluster.scrapctl
attributes:
  check_mode:
    description: The cluster computes what would change. It pulls no image and stores no secret.
    support: full
  diff_mode:
    description: Shows the changed fields.
    support: full
"""

EXAMPLES = r"""
- name: Create and change all grains of a directory
  scrap.cluster.apply:
    src: grains/

- name: Run a compose project
  scrap.cluster.apply:
    src: book/compose.yaml
    variables:
      DB_PASSWORD: "{{ vault_book_password }}"

- name: Run a web site
  scrap.cluster.apply:
    manifests:
      - apiVersion: scrap/v1
        kind: Grain
        metadata:
          name: site
          labels: {app: web}
        spec:
          template: debian
          network: {name: grains}

- name: Run a grain with a shared volume and a device
  scrap.cluster.apply:
    manifests:
      - apiVersion: scrap/v1
        kind: Volume
        metadata: {name: films}
      - apiVersion: scrap/v1
        kind: Grain
        metadata: {name: player}
        spec:
          template: debian
          volumes: [{name: films, path: /srv/films, readOnly: true}]
          devices: [{source: /dev/dri, optional: true}]

- name: Send notifications to a phone
  scrap.cluster.apply:
    manifests:
      - apiVersion: scrap/v1
        kind: Notifier
        metadata: {name: phone}
        spec: {service: ntfy}
    notifier_urls:
      phone: https://ntfy.sh/{{ vault_ntfy_topic }}
"""

RETURN = r"""
items:
  description: What was done with each object, or would be done in check mode.
  returned: success
  type: list
  elements: dict
  sample:
    - kind: Grain
      name: site
      action: updated
      changes:
        - pointer: /spec/resources/memory
          before: 64MiB
          after: 256MiB
notices:
  description: What behaves differently from Docker in the compose projects.
  returned: success
  type: list
  elements: str
  sample: ["compose.yaml:9: these keys have no effect: `tty`"]
"""

import hashlib
import json
import re
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.scrap.cluster.plugins.module_utils import manifests, scrapctl

#: Rounds of PBKDF2 for the name of a secret. They make it slow to guess the value from the name.
NAME_ROUNDS = 100_000


def arguments(params: dict[str, Any], *, check: bool) -> list[str]:
    """Return the arguments of ``scrapctl``."""
    words = ["apply"]
    for path in params["src"] or ["-"]:
        words += ["--file", path]
    if params["recursive"]:
        words.append("--recursive")
    if params["prune"]:
        words += ["--prune", params["prune"]]
    if params["timeout"]:
        words += ["--timeout", params["timeout"]]
    if check:
        words.append("--dry-run")
    elif not params["wait"]:
        words.append("--no-wait")
    return words


def environment(variables: dict[str, Any]) -> dict[str, str]:
    """Return variables as texts. Numbers and booleans are written as in YAML, and null is empty."""
    texts = {name: "" if value is None else value for name, value in variables.items()}
    return {name: it if isinstance(it, str) else json.dumps(it) for name, it in texts.items()}


def secret_prefix(notifier: str) -> str:
    """Return the beginning of the names of a notifier's secrets. A name has up to 63 characters."""
    return f"notifier-{notifier[:37].rstrip('-')}-"


def name_secrets(module: AnsibleModule) -> dict[str, str]:
    """Set ``spec.secret`` in the notifiers that have a URL. Return the URLs by these names.

    The cluster never returns a value. So the name contains a hash, and changes with the value.
    """
    specs = {
        manifest["metadata"].get("name"): manifest["spec"]
        for manifest in module.params["manifests"] or []
        if manifest.get("kind") == "Notifier"
        and all(isinstance(manifest.get(key), dict) for key in ("metadata", "spec"))
    }
    secrets = {}
    for name, url in (module.params["notifier_urls"] or {}).items():
        if name not in specs:
            module.fail_json(msg=f"notifier_urls: `manifests` has no Notifier {name} with a spec")
        if "secret" in specs[name]:
            module.fail_json(msg=f"notifier_urls: remove `spec.secret` from notifier {name}")
        if not isinstance(url, str) or not re.match(r"\s*[a-z]+://[^/\s]", url):
            module.fail_json(msg=f"notifier_urls: the value of {name} does not begin with a URL")
        value = url.strip()
        digest = hashlib.pbkdf2_hmac("sha256", value.encode(), name.encode(), NAME_ROUNDS, 8)
        specs[name]["secret"] = secret_prefix(name) + digest.hex()
        secrets[specs[name]["secret"]] = value
    return secrets


def store_secrets(module: AnsibleModule, secrets: dict[str, str]) -> list[dict[str, Any]]:
    """Store the secrets that the cluster lacks, and return them as items of the result."""
    stored = {secret["name"] for secret in scrapctl.call(module, "secret", "ls")}
    missing = [name for name in secrets if name not in stored]
    if not module.check_mode:
        for name in missing:
            scrapctl.call(module, "secret", "set", name, data=secrets[name])
    return [{"kind": "Secret", "name": name, "action": "created"} for name in missing]


def prune_secrets(module: AnsibleModule, secrets: dict[str, str]) -> list[dict[str, Any]]:
    """Remove the unused secrets of previous URLs, and return them as items of the result."""
    names = module.params["notifier_urls"]
    # In check mode, the notifiers of this task still have their previous secrets.
    others = [
        it for it in scrapctl.call(module, "notify", "ls") if it["metadata"]["name"] not in names
    ]
    used = {*secrets, *(notifier["spec"]["secret"] for notifier in others)}
    own = "|".join(re.escape(secret_prefix(name)) + "[0-9a-f]{16}" for name in names)
    unused = [
        it["name"]
        for it in scrapctl.call(module, "secret", "ls")
        if re.fullmatch(own, it["name"]) and it["name"] not in used and not it["grains"]
    ]
    if not module.check_mode:
        for name in unused:
            scrapctl.call(module, "secret", "rm", name)
    return [{"kind": "Secret", "name": name, "action": "pruned"} for name in unused]


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        argument_spec={
            "src": {"type": "list", "elements": "path"},
            "manifests": {"type": "list", "elements": "dict"},
            "variables": {"type": "dict", "default": {}, "no_log": True},
            "notifier_urls": {"type": "dict", "no_log": True},
            "recursive": {"type": "bool", "default": False},
            "prune": {"type": "str"},
            "wait": {"type": "bool", "default": True},
            "timeout": {"type": "str"},
            **scrapctl.OPTIONS,
        },
        required_one_of=[("src", "manifests")],
        mutually_exclusive=[("src", "manifests")],
        supports_check_mode=True,
    )
    module.run_command_environ_update = environment(module.params["variables"])
    secrets = name_secrets(module)
    # A notifier without its secret would fail, so the secret is stored first.
    of_secrets = store_secrets(module, secrets) if secrets else []
    words = arguments(module.params, check=module.check_mode)
    status, applied, errors = scrapctl.run(
        module, *words, data=manifests.documents(module.params["manifests"])
    )
    applied = applied or {"changed": False, "items": []}
    for note in applied.get("notes", []):
        module.warn(note)
    if secrets and status == 0:
        of_secrets += prune_secrets(module, secrets)
    items = applied["items"] + of_secrets
    result = {
        "changed": applied["changed"] or bool(of_secrets),
        "items": items,
        "notices": applied.get("notices", []),
        "diff": manifests.differences(items),
    }
    if status != 0:
        # The manifests can be applied although a grain cannot run.
        module.fail_json(msg=errors, rc=status, **result)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
