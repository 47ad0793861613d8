---
- name: Refuse other operating systems
  ansible.builtin.fail:
    msg: >-
      cannot set up Traefik on {{ inventory_hostname }}: the role supports Debian and FreeBSD, not
      {{ ansible_facts.os_family }}. hint: remove the machine from this play
  when: ansible_facts.os_family not in ['Debian', 'FreeBSD']

- name: Load the variables of the operating system
  ansible.builtin.include_vars: "{{ ansible_facts.os_family }}.yml"

- name: Read the addresses of the grains and nodes
  scrap.cluster.info:
    gather: [grains, nodes]
    context: "{{ scrap_context | default(omit) }}"
    scrapctl_path: "{{ scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')) }}"
  delegate_to: localhost
  become: false
  register: ingress_traefik_cluster

- name: Refuse routes to grains that Traefik cannot reach
  ansible.builtin.fail:
    msg: >-
      cannot route {{ item.host }}: the grain {{ item.grain }}
      {{ 'has no address. hint: add `network` and `ingress` to its manifest' if ingress_traefik_found
      else 'does not exist. hint: create it first, or correct ingress_traefik_routes' }}
  vars:
    ingress_traefik_found: "{{ ingress_traefik_cluster.grains | selectattr('metadata.name', '==', item.grain) | list }}"
  loop: "{{ ingress_traefik_routes }}"
  when: >-
    (ingress_traefik_found[0].spec.template != 'process' and not ingress_traefik_found[0].status.address | default('')
    and not ingress_traefik_found[0].status.address6 | default('')) if ingress_traefik_found else not ansible_check_mode

- name: Install Traefik on Debian
  ansible.builtin.import_tasks: install_debian.yml
  when: ansible_facts.os_family == 'Debian'

- name: Install Traefik on FreeBSD
  scrap.cluster.system_packages:
    names: [traefik]
  register: ingress_traefik_package
  when: ansible_facts.os_family == 'FreeBSD'

- name: Select the configuration on FreeBSD
  ansible.builtin.lineinfile:
    path: /etc/rc.conf.d/traefik
    regexp: ^traefik_conf=
    line: traefik_conf="{{ ingress_traefik_config_dir }}/traefik.yml"
    create: true
    mode: "0644"
  notify: Restart Traefik
  when: ansible_facts.os_family == 'FreeBSD'

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner }}"
    group: traefik
    mode: "0750"
  loop:
    - {path: "{{ ingress_traefik_config_dir }}", owner: root}
    - {path: "{{ ingress_traefik_config_dir }}/routes", owner: root}
    - {path: "{{ ingress_traefik_state_dir }}", owner: traefik}

- name: Configure Traefik
  ansible.builtin.template:
    src: traefik.yml.j2
    dest: "{{ ingress_traefik_config_dir }}/traefik.yml"
    group: traefik
    mode: "0640"
  notify: Restart Traefik

- name: Write the routes, which Traefik reads without a restart
  ansible.builtin.template:
    src: routes.yml.j2
    dest: "{{ ingress_traefik_config_dir }}/routes/scrap.yml"
    group: traefik
    mode: "0640"

- name: Enable Traefik
  ansible.builtin.service:
    name: traefik
    enabled: true
  when: not ingress_traefik_is_missing

- name: Restart Traefik if its configuration has changed
  ansible.builtin.meta: flush_handlers

- name: Start Traefik
  ansible.builtin.service:
    name: traefik
    state: started
  when: not ingress_traefik_is_missing

- name: Wait until Traefik accepts connections
  ansible.builtin.wait_for:
    port: "{{ ingress_traefik_http_port }}"
    timeout: 60
    msg: >-
      Traefik does not listen on port {{ ingress_traefik_http_port }} of {{ inventory_hostname }}. hint: `journalctl -u
      traefik`, or /var/log/traefik.log without systemd, shows the reason
  when: not ansible_check_mode
