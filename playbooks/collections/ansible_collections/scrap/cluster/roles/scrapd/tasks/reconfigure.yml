---
- name: Reconfigure one daemon, and end the play if it fails
  any_errors_fatal: true
  block:
    - name: Write the configuration
      ansible.builtin.import_tasks: configure.yml

    - name: Restart the daemon
      ansible.builtin.service:
        name: scrapd
        state: restarted

    - name: Wait until the node is online
      scrap.cluster.wait:
        node: "{{ scrapd_settings.name }}"
        timeout: "{{ scrapd_timeout }}"
