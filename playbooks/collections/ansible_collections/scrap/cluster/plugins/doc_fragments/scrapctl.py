"""Documentation of the options that all plugins and modules share."""

from __future__ import annotations

#: The options. Only plugins can also read their values from variables.
OPTIONS = r"""
options:
  scrapctl_path:
    description: Path of C(scrapctl). By default, it is searched in C(PATH), and then in C(~/.local/bin).
    type: str{path_sources}
  server:
    description:
      - Nodes of the cluster, as C(host:port). Any of them can answer.
      - By default, C(scrapctl) uses its environment variables E(SCRAP_SERVER) and E(SCRAP_PASS), its current
        context, or the node on this machine.
    type: list
    elements: str{server_sources}
  context:
    description:
      - Name of the context of C(scrapctl) to use.
      - By default, C(scrapctl) uses its environment variable E(SCRAP_CONTEXT).
    type: str{context_sources}
"""
VARIABLE = """
    vars:
      - name: """


class ModuleDocFragment:
    """Options of modules, and with other keys those of plugins."""

    DOCUMENTATION = (
        OPTIONS.format(path_sources="", server_sources="", context_sources="")
        + """
notes:
  - Runs C(scrapctl) on the host of the task. Use it with C(hosts=localhost), or on a node.
"""
    )

    PLUGIN = (
        OPTIONS.format(
            path_sources=f"\n    env:\n      - name: SCRAPCTL_PATH{VARIABLE}scrapctl_path",
            server_sources=f"{VARIABLE}scrap_server",
            context_sources=f"{VARIABLE}scrap_context",
        )
        + """
requirements:
  - C(scrapctl) on the machine that runs Ansible
"""
    )
