---
- name: Require one node at a time
  ansible.builtin.fail:
    msg: >-
      cannot upgrade {{ ansible_play_batch | join(', ') }} at the same time: the cluster would lose its majority.
      hint: add `serial: 1` to the play
  when: ansible_play_batch | length > 1

- name: Upgrade the node, and end the play if it fails
  any_errors_fatal: true
  block:
    - name: Select the package
      ansible.builtin.import_role:
        name: scrap.cluster.scrapd
        tasks_from: plan_upgrade

    # Also without an upgrade: a repeated run must not pass a node that has failed in the previous run.
    - name: Wait until the cluster is healthy
      scrap.cluster.wait:
        node: "{{ scrapd_machine.identity.name }}"
        healthy: true
        timeout: "{{ upgrade_timeout }}"
      when: upgrade_require_healthy | bool

    - name: Install the package, which restarts the daemon
      ansible.builtin.import_role:
        name: scrap.cluster.scrapd
        tasks_from: install
      when: scrapd_outdated | bool

    - name: Check the new daemon
      when: scrapd_outdated | bool and not ansible_check_mode
      block:
        - name: Start the daemon if it was not running
          ansible.builtin.service:
            name: scrapd
            state: started
          when: not scrapd_machine.running

        - name: Wait until the node is online, the cluster is healthy and the copies are fresh
          scrap.cluster.wait:
            node: "{{ scrapd_machine.identity.name }}"
            version: "{{ scrapd_package.version }}"
            healthy: "{{ upgrade_require_healthy }}"
            fresh: "{{ upgrade_require_healthy }}"
            timeout: "{{ upgrade_timeout }}"
