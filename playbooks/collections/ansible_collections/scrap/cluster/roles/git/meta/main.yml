---
galaxy_info:
  author: The SCRAP authors
  description: Git repositories over ssh
  license: MIT OR Apache-2.0
  min_ansible_version: "2.16"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
dependencies: []
