---
- name: Select the package
  ansible.builtin.set_fact:
    scrapd_package: >-
      {{ lookup('scrap.cluster.package', scrapd_packages, system=ansible_facts.system,
      architecture=scrapd_machine.architecture, formats=scrapd_formats, version=scrapd_version) }}
