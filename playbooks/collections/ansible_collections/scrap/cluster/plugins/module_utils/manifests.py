"""Converts the input and the result of ``scrapctl apply``."""

from __future__ import annotations

import json
from typing import Any


def documents(manifests: list[dict[str, Any]] | None) -> str | None:
    """Return the manifests as a YAML text. JSON documents are valid YAML."""
    if manifests is None:
        return None
    return "".join(f"---\n{json.dumps(manifest)}\n" for manifest in manifests)


def differences(items: list[dict[str, Any]]) -> list[dict[str, str]]:
    """Return the changed fields in the format of Ansible."""
    shown = []
    for item in items:
        if item["action"] == "unchanged":
            continue
        name = f"{item['kind']}/{item['name']}"
        before: list[str] = []
        after: list[str] = []
        for change in item.get("changes", []):
            for lines, side in ((before, "before"), (after, "after")):
                if side in change:
                    lines.append(f"{change['pointer']}: {json.dumps(change[side])}\n")
        if item["action"] == "created":
            after.append(f"{name}\n")
        elif item["action"] in ("pruned", "removed", "released"):
            before.append(f"{name}\n")
        shown.append(
            {
                "before_header": name,
                "after_header": f"{name} ({item['action']})",
                "before": "".join(before),
                "after": "".join(after),
            }
        )
    return shown
