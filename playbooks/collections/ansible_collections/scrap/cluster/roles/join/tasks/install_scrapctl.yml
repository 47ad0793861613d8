---
# Runs on the controller. Sets `join_scrapctl` and `join_contexts`.
- name: Look for scrapctl
  ansible.builtin.shell: PATH=$PATH:$HOME/.local/bin; uname -s; uname -m; command -v scrapctl || true
  register: join_client
  check_mode: false
  changed_when: false

- name: Keep the path of scrapctl
  ansible.builtin.set_fact:
    join_scrapctl: >-
      {{ join_chosen_path or join_client.stdout_lines[2] | default('~/.local/bin/scrapctl' | expanduser) }}
    join_has_scrapctl: "{{ join_chosen_path | length > 0 or join_client.stdout_lines | length > 2 }}"
  vars:
    join_chosen_path: "{{ scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')) }}"

- name: Install scrapctl in ~/.local/bin
  when: not join_has_scrapctl | bool
  block:
    - name: Refuse a controller for which there is no package
      ansible.builtin.fail:
        msg: >-
          cannot install scrapctl on this controller: there are no packages for {{ join_client.stdout_lines[0] }}.
          hint: build it with `cargo install --path scrapctl`
      when: join_client.stdout_lines[0] != 'Linux'

    - name: Select the package for the controller
      ansible.builtin.set_fact:
        join_package: >-
          {{ lookup('scrap.cluster.package', join_packages, system='Linux', architecture=join_client.stdout_lines[1],
          formats=['archive', 'deb'], version=scrap_version | default('')) }}
      changed_when: true

    - name: Unpack scrapctl
      ansible.builtin.script: unpack-scrapctl {{ join_package.path | quote }} {{ join_scrapctl | quote }}
      when: not ansible_check_mode

- name: List the contexts of the controller
  ansible.builtin.command:
    argv: ["{{ join_scrapctl }}", --output, name, context, ls]
  register: join_context_list
  check_mode: false
  changed_when: false
  when: join_has_scrapctl | bool

- name: Keep the contexts
  ansible.builtin.set_fact:
    join_contexts: "{{ join_context_list.stdout_lines | default([]) }}"
