---
argument_specs:
  main:
    short_description: Upgrade one node while its grains keep running
    description: The variables `scrap_packages` and `scrap_version` select the package, as for the role `scrapd`.
    options:
      upgrade_timeout:
        description: The maximum time in seconds for each wait. It must exceed `replicate.every` of all policies.
        type: int
        default: 900
      upgrade_require_healthy:
        description: Whether the cluster must be healthy. Otherwise the role only waits until the node is online again.
        type: bool
        default: true
