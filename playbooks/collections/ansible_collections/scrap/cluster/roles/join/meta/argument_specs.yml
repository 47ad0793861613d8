---
argument_specs:
  main:
    short_description: Form the cluster and connect the controller to it
    description: A machine with `scrap_worker` set to true in the inventory joins as a worker.
    options:
      join_cluster:
        description: The name of the cluster and of the context. By default `scrap_cluster`, or `home`.
        type: str
      join_machines:
        description: All hosts that belong or will belong to the cluster. By default the group `scrap_machines`.
        type: list
        elements: str
      join_timing_preset:
        description: How fast a new cluster reacts to failed nodes. Later, use C(scrapctl cluster timing).
        type: str
        choices: ["", calm, standard, swift]
        default: ""
      join_timeout:
        description: The maximum time in seconds to wait for the cluster.
        type: int
        default: 120
      join_networks:
        description: The networks for grains. Each name has the `spec` of its manifest.
        type: dict
        default: {}
      join_templates:
        description: >-
          The templates to import if they are missing. Each name has either `file`, an archive on the controller, or
          `recipe`. The recipe `debian` takes a list `packages`, and a `suite`: `trixie` for Debian 13, or by default
          `bookworm` for Debian 12.
        type: dict
        default:
          debian: {recipe: debian}
      join_controller:
        description: Whether the controller gets scrapctl and a context.
        type: bool
        default: true
      join_controller_token:
        description: The name of the token of the controller. By default `ansible-USER-HOST`.
        type: str
      join_packages:
        description: The directory with the package that contains scrapctl. By default that of the role `scrapd`.
        type: path
