---
galaxy_info:
  author: The SCRAP authors
  description: Upgrades one node while its grains keep running
  license: MIT OR Apache-2.0
  min_ansible_version: "2.16"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
dependencies: []
