---
galaxy_info:
  author: The SCRAP authors
  description: Installs ZFS, and imports or creates a pool
  license: MIT OR Apache-2.0
  min_ansible_version: "2.16"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
dependencies: []
