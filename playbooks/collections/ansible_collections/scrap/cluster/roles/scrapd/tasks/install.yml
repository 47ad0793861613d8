---
# Both formats create the groups and the user ids for containers, and restart a running daemon.
- name: Show the package that a real run installs
  ansible.builtin.debug:
    msg: "{{ scrapd_package.path }}"
  changed_when: true
  when: ansible_check_mode

- name: Install the package
  when: not ansible_check_mode
  vars:
    scrapd_upload: /var/cache/scrap/upload
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ scrapd_package.path }}"
        dest: "{{ scrapd_upload }}/"
        mode: "0644"
        directory_mode: "0755"

    # The module `apt` skips another build of the installed version.
    - name: Install the Debian package # noqa: command-instead-of-module
      ansible.builtin.command: >-
        apt-get install --yes --quiet --reinstall --allow-downgrades --no-install-recommends --no-remove
        -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold
        {{ scrapd_upload }}/{{ scrapd_package.path | basename }}
      environment:
        DEBIAN_FRONTEND: noninteractive
      changed_when: true
      when: scrapd_package.format == 'deb'

    # The module `unarchive` needs GNU tar, which FreeBSD does not include.
    - name: Install the archive # noqa: command-instead-of-module
      ansible.builtin.shell:
        cmd: tar -xzf {{ scrapd_package.path | basename | quote }} --strip-components 1 && sh ./install
        chdir: "{{ scrapd_upload }}"
      changed_when: true
      when: scrapd_package.format == 'archive'

    - name: Record the checksum of the package
      ansible.builtin.copy:
        content: "{{ scrapd_package.sha256 }}\n"
        dest: /var/cache/scrap/package.sha256
        mode: "0644"
  always:
    - name: Remove the copy of the package
      ansible.builtin.file:
        path: "{{ scrapd_upload }}"
        state: absent
