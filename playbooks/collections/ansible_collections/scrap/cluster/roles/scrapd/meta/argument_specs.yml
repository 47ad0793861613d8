---
argument_specs:
  main:
    short_description: Install and configure the daemon of a node
    options:
      scrapd_packages:
        description: >-
          The directory on the controller with the results of `make packages`. By default `scrap_packages`, or
          target/packages of the repository.
        type: path
      scrapd_version:
        description: The version to install. By default `scrap_version`, or the newest one in the directory.
        type: str
      scrapd_format:
        description: The kind of package for a new machine. `auto` prefers the Debian package.
        type: str
        choices: [auto, deb, archive]
        default: auto
      scrapd_name:
        description: The name of the node. By default `scrap_name`, or the first part of its name in the inventory.
        type: str
      scrapd_role:
        description: The role of the node. By default `scrap_role`, or `data`.
        type: str
        choices: [data, storage, witness]
      scrapd_datasets:
        description: The storage for grains. By default `scrap_datasets`, or `zfs`.
        type: str
        choices: [zfs, dir]
      scrapd_dataset:
        description: The parent of all ZFS datasets of the node. By default `scrap` in the pool `scrap_pool`, or `tank`.
        type: str
      scrapd_runtime:
        description: How the node runs grains. By default `lxc`, or `jail` on FreeBSD.
        type: str
        choices: [lxc, jail, process]
      scrapd_address:
        description: The address or interface on which the node listens. By default the address of the default route.
        type: str
      scrapd_uplink:
        description: The interface to the network of the grains. By default that of the default route.
        type: str
      scrapd_labels:
        description: The labels with which the node joins.
        type: dict
        default: {}
      scrapd_pools:
        description: The datasets for volumes in other existing ZFS pools, by the names that volumes use.
        type: dict
        default: {}
      scrapd_directories:
        description: The paths of existing directories that grains can mount, by their names.
        type: dict
        default: {}
      scrapd_devices:
        description: The paths of devices that grains can request, by their names.
        type: dict
        default: {}
      scrapd_config:
        description: Further keys of scrapd.toml. A section is a dictionary.
        type: dict
        default: {}
      scrapd_timeout:
        description: The maximum time in seconds until a restarted node is online.
        type: int
        default: 120
