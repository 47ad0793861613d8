---
- name: Refuse other operating systems
  ansible.builtin.fail:
    msg: >-
      cannot set up NUT on {{ inventory_hostname }}: the role supports Debian and FreeBSD, not
      {{ ansible_facts.os_family }}. hint: remove the machine from this play
  when: ansible_facts.os_family not in ['Debian', 'FreeBSD']

- name: Load the variables of the operating system
  ansible.builtin.include_vars: "{{ ansible_facts.os_family }}.yml"

- name: Require passwords
  ansible.builtin.fail:
    msg: >-
      cannot set up NUT on {{ inventory_hostname }}: a password is missing, or contains other characters than letters,
      digits and `_.+/-`. hint: set ups_primary_password for the machine with the cable of the UPS, and
      ups_secondary_password if the UPS supplies several machines
  when: ups_passwords | map('string') | reject('match', '[A-Za-z0-9_.+/-]+$') | list | length > 0

- name: Read the state of the machine
  scrap.cluster.node_info:
  register: ups_machine

- name: Require a node
  ansible.builtin.fail:
    msg: >-
      cannot report power failures from {{ inventory_hostname }}: it is no node of a cluster.
      hint: run cluster.yml first
  when: ups_machine.identity is none and not ansible_check_mode

- name: Refuse a token for a worker
  ansible.builtin.fail:
    msg: >-
      cannot report power failures from {{ inventory_hostname }}: it is a worker, and would need a token that controls
      all grains. hint: connect the UPS to a node that is no worker, or accept this with `ups_trust_worker: true`
  when: ups_is_untrusted and (ups_is_primary or ups_primary not in hostvars)

- name: Install the packages
  scrap.cluster.system_packages:
    names: "{{ ups_packages }}"
  register: ups_installation

- name: Configure NUT
  when: not ups_is_missing
  block:
    - name: Provide a valid token
      ansible.builtin.include_tasks: token.yml
      when: not ups_is_reported_by_primary and not hostvars.localhost.join_pending | default(false)

    - name: Write the script that calls scrapctl
      ansible.builtin.template:
        src: scrap-power.j2
        dest: "{{ ups_config_dir }}/scrap-power"
        owner: root
        group: nut
        mode: "0750"
        validate: sh -n %s

    - name: Configure the driver and the server
      ansible.builtin.template:
        src: "{{ item }}.j2"
        dest: "{{ ups_config_dir }}/{{ item }}"
        owner: root
        group: nut
        mode: "0640"
      loop: [ups.conf, upsd.conf, upsd.users]
      diff: false
      notify: Restart the server of NUT
      when: ups_is_primary

    - name: Configure upsmon
      ansible.builtin.template:
        src: "{{ item }}.j2"
        dest: "{{ ups_config_dir }}/{{ item }}"
        owner: root
        group: nut
        mode: "0640"
      loop: [nut.conf, upsmon.conf, upssched.conf]
      diff: false
      notify: Restart upsmon

    - name: Let FreeBSD switch the UPS off after a shutdown
      ansible.builtin.lineinfile:
        path: /etc/rc.conf.d/nut
        regexp: ^nut_upsshut=
        line: nut_upsshut="YES"
        create: true
        mode: "0644"
      when: ups_is_primary and ansible_facts.os_family == 'FreeBSD'

    - name: Enable the services
      ansible.builtin.service:
        name: "{{ item }}"
        enabled: true
      loop: "{{ ups_services }}"

- name: Restart the services whose configuration has changed
  ansible.builtin.meta: flush_handlers

- name: Start and check NUT
  when: not ups_is_missing
  block:
    - name: Start the services
      ansible.builtin.service:
        name: "{{ item }}"
        state: started
      loop: "{{ ups_services }}"

    - name: Wait until the UPS reports its state
      ansible.builtin.command: upsc {{ ups_device | quote }} ups.status
      register: ups_status
      until: ups_status.rc == 0 and 'WAIT' not in ups_status.stdout
      retries: 30
      delay: 1
      changed_when: false
  rescue:
    - name: Explain why the UPS does not answer
      ansible.builtin.fail:
        msg: >-
          cannot read the state of {{ ups_device }}:
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}. hint:
          {{ '`upsdrvctl -D start` shows why the driver does not find the UPS' if ups_is_primary
          else 'run the role on ' ~ ups_primary ~ ', and allow TCP port 3493 there' }}
