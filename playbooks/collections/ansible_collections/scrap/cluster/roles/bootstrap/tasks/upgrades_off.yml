---
- name: Remove unattended upgrades
  vars:
    scrap_repeat: true
  block:
    - name: Look for the unit of upgrades
      ansible.builtin.stat:
        path: "{{ bootstrap_upgrade_unit }}"
      register: bootstrap_unit_file

    - name: Stop the unit of upgrades
      ansible.builtin.systemd:
        name: scrap-upgrade
        state: stopped
        enabled: false
      when: bootstrap_unit_file.stat.exists

    # runit stops a service whose directory is gone. The program comes last, because `inspect-system` looks for it.
    - name: Remove the service and the program for upgrades
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop:
        - /etc/service/scrap-upgrade
        - "{{ bootstrap_upgrade_unit }}"
        - "{{ bootstrap_last_upgrade }}"
        - /usr/local/lib/scrap/install-packages
        - /usr/local/lib/scrap/upgrade.conf
        - /usr/local/sbin/scrap-upgrade
