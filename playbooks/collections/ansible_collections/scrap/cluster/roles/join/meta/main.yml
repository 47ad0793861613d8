---
galaxy_info:
  author: The SCRAP authors
  description: Forms the cluster and connects the controller to it
  license: MIT OR Apache-2.0
  min_ansible_version: "2.16"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
dependencies: []
