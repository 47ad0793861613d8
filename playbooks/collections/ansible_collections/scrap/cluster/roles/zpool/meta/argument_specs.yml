---
argument_specs:
  main:
    short_description: Install ZFS, and import or create a pool
    options:
      zpool_name:
        description: The name of the pool. By default `scrap_pool`, or `tank`.
        type: str
      zpool_disks:
        description: The disks or partitions, as absolute paths. Not needed if the pool exists.
        type: list
        elements: path
        default: []
      zpool_layout:
        description: How a new pool uses several disks.
        type: str
        choices: [mirror, raidz1, raidz2, raidz3, stripe]
        default: mirror
      zpool_properties:
        description: The properties of a new pool.
        type: dict
        default: {ashift: 12}
      zpool_dataset_properties:
        description: The properties of the root dataset of a new pool.
        type: dict
        default: {atime: "off", compression: "on", mountpoint: none}
      zpool_headers:
        description: The Debian packages with the headers of the kernel. By default derived from the running kernel.
        type: list
        elements: str
