---
- name: Require a source for the program
  ansible.builtin.fail:
    msg: >-
      cannot install Traefik on {{ inventory_hostname }}: Debian has no package of it. hint: set ingress_traefik_url and
      ingress_traefik_checksum to an archive from https://github.com/traefik/traefik/releases, or
      ingress_traefik_program to the program on the controller
  when: not ingress_traefik_program and not (ingress_traefik_url and ingress_traefik_checksum)

- name: Create the user
  ansible.builtin.user:
    name: traefik
    system: true
    home: "{{ ingress_traefik_state_dir }}"
    create_home: false
    shell: /usr/sbin/nologin
  register: ingress_traefik_user

- name: Copy the program
  ansible.builtin.copy:
    src: "{{ ingress_traefik_program }}"
    dest: /usr/local/bin/traefik
    mode: "0755"
  notify: Restart Traefik
  when: ingress_traefik_program | length > 0

- name: Install the program from a release
  when: not ingress_traefik_program
  block:
    - name: Download the archive
      ansible.builtin.get_url:
        url: "{{ ingress_traefik_url }}"
        checksum: "{{ ingress_traefik_checksum }}"
        dest: /var/cache/traefik.tar.gz
        mode: "0644"
      register: ingress_traefik_download

    - name: Unpack the program
      ansible.builtin.unarchive:
        src: /var/cache/traefik.tar.gz
        remote_src: true
        dest: /usr/local/bin
        include: [traefik]
        owner: root
        group: root
        mode: "0755"
      notify: Restart Traefik
      when: not (ansible_check_mode and ingress_traefik_download is changed)

- name: Define the service
  vars:
    ingress_traefik_has_systemd: "{{ ansible_facts.service_mgr == 'systemd' }}"
  ansible.builtin.copy:
    src: "{{ 'traefik.service' if ingress_traefik_has_systemd else 'traefik.init' }}"
    dest: "{{ '/etc/systemd/system/traefik.service' if ingress_traefik_has_systemd else '/etc/init.d/traefik' }}"
    mode: "{{ '0644' if ingress_traefik_has_systemd else '0755' }}"
  register: ingress_traefik_service
  notify:
    - Reload the units of systemd
    - Restart Traefik
