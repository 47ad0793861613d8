---
- name: Read the architecture, and the name and version of the kernel's package
  ansible.builtin.shell: |
    dpkg --print-architecture
    image=$(dpkg-query --search /boot/vmlinuz-{{ ansible_facts.kernel | quote }}) || exit 0
    dpkg-query --show --showformat '${Package}=${Version}' "${image%%:*}"
  register: zpool_system
  check_mode: false
  changed_when: false

- name: Refuse to build the module on a 32-bit system
  ansible.builtin.fail:
    msg: >-
      cannot install ZFS on {{ inventory_hostname }}: it needs a 64-bit kernel and 64-bit packages. hint: install a
      64-bit system, or use the machine as a witness
  when: zpool_system.stdout_lines[0] == 'armhf' and 'zfs-dkms' in zpool_packages

- name: Update the lists of packages # noqa: command-instead-of-module
  ansible.builtin.command: apt-get --quiet update
  changed_when: false
  failed_when: false # A broken source matters only if the installation fails.
  when: not ansible_check_mode

- name: List the sources of Debian's packages # noqa: command-instead-of-module
  ansible.builtin.command:
    argv:
      - apt-get
      - indextargets
      - --format
      - $(COMPONENT) $(SOURCESENTRY)
      - "Origin: Debian"
      - "Created-By: Packages"
      - "Codename: {{ zpool_backports or ansible_facts.distribution_release }}"
  register: zpool_sources
  check_mode: false
  changed_when: false

# A source of its own would conflict with these if its option Signed-By differs.
- name: Add the component contrib, which contains ZFS
  ansible.builtin.replace:
    path: "{{ item }}"
    regexp: '^((?:deb .* {{ ansible_facts.distribution_release }}\S*|Components:)(?!.* contrib\b).* main)(?= |$)'
    replace: \1 contrib
  loop: "{{ zpool_sources.stdout | regex_findall('^main (.*):[0-9]+$', multiline=true) | unique }}"
  when: zpool_sources.stdout_lines | select('match', 'contrib ') | list | length == 0

- name: Install ZFS, which compiles its module for some minutes
  scrap.cluster.system_packages:
    names: "{{ zpool_packages }}"
    default_release: "{{ zpool_backports }}"

- name: Load the module
  ansible.builtin.command: modprobe zfs
  register: zpool_module
  changed_when: true
  failed_when: false
  when: not ansible_check_mode

- name: Explain why the module is missing
  ansible.builtin.fail:
    msg: >-
      cannot load ZFS on {{ inventory_hostname }}: {{ zpool_module.stderr | default(zpool_module.msg, true) }}. hint:
      `dkms status` must list zfs for the kernel {{ ansible_facts.kernel }}. With Secure Boot, enroll the key of DKMS
      with `mokutil --import /var/lib/dkms/mok.pub`, and reboot
  when: not ansible_check_mode and zpool_module.rc != 0
