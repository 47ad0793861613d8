--- # noqa: schema[tasks]
# Because of the name of this role, ansible-lint mistakes this file for a list of tasks.
galaxy_info:
  author: The SCRAP authors
  description: Synchronisation for Taskwarrior 2 with taskd
  license: MIT OR Apache-2.0
  min_ansible_version: "2.16"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
dependencies: []
