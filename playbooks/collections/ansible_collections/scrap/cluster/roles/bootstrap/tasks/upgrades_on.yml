---
- name: Set up unattended upgrades
  vars:
    scrap_repeat: true
  block:
    - name: Install the program for upgrades
      ansible.builtin.copy:
        src: "{{ item.name }}"
        dest: "{{ item.directory }}/"
        mode: "{{ item.mode }}"
        directory_mode: "0755"
      loop:
        - {name: scrap-upgrade, directory: /usr/local/sbin, mode: "0755"}
        - {name: install-packages, directory: /usr/local/lib/scrap, mode: "0755"}
        - {name: upgrade.conf, directory: /usr/local/lib/scrap, mode: "0644"}

    # The play fails here if the grain cannot reach its mirrors. The service could only log that.
    - name: Install the updates for the first time
      ansible.builtin.command:
        cmd: /usr/local/sbin/scrap-upgrade
        creates: "{{ bootstrap_last_upgrade }}"

    - name: Define the service of upgrades for runit
      when: bootstrap_system.init == 'runit'
      block:
        - name: Create the directory of the service
          ansible.builtin.file:
            path: /etc/service/scrap-upgrade
            state: directory
            mode: "0755"

        - name: Write the program of the service
          ansible.builtin.copy:
            content: "#!/bin/sh\nexec /usr/local/sbin/scrap-upgrade daily 2>&1\n"
            dest: /etc/service/scrap-upgrade/run
            mode: "0755"

    - name: Define the service of upgrades for systemd
      when: bootstrap_system.init == 'systemd'
      block:
        - name: Write the unit
          ansible.builtin.copy:
            src: scrap-upgrade.service
            dest: "{{ bootstrap_upgrade_unit }}"
            mode: "0644"
          register: bootstrap_unit

        - name: Start the unit
          ansible.builtin.systemd:
            name: scrap-upgrade
            state: started
            enabled: true
          when: not (bootstrap_check_mode and bootstrap_unit is changed)
