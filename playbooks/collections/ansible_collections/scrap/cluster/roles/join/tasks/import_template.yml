---
# Runs on the voter.
- name: Require a voter that runs containers
  ansible.builtin.fail:
    msg: >-
      cannot import the template {{ join_template.key }}: no voter runs containers. hint: set `join_templates: {}`, and
      import it with `scrapctl --server NODE:7272 template import`
  when: not join_voter.runs_containers

- name: Show the template that a real run imports
  ansible.builtin.debug:
    msg: "{{ join_template.key }}"
  changed_when: true
  when: ansible_check_mode

- name: Import the template {{ join_template.key }}
  when: not ansible_check_mode
  vars:
    join_archive: /var/cache/scrap-template-{{ join_template.key }}
    join_recipes: "{{ '/usr/local' if join_voter.program.startswith('/usr/local/') else '/usr' }}/share/scrap/recipes"
  block:
    - name: Copy the archive to the voter
      ansible.builtin.copy:
        src: "{{ join_template.value.file }}"
        dest: "{{ join_archive }}"
        mode: "0600"
      when: "'file' in join_template.value"

    - name: Build the archive on the voter
      when: "'file' not in join_template.value"
      block:
        - name: Install the tools of the recipes
          scrap.cluster.system_packages:
            names: "{{ join_recipe_packages + (['busybox-static'] if join_template.value.recipe == 'busybox' else []) }}"

        - name: Run the recipe, which takes some minutes
          ansible.builtin.command:
            argv: >-
              {{ [join_recipes ~ '/' ~ join_template.value.recipe, '--out', join_archive]
              + (['--suite', join_template.value.suite] if 'suite' in join_template.value else [])
              + (['--packages', join_template.value.packages | join(',')] if join_template.value.packages | default([])
              else []) }}
          changed_when: true

    - name: Import the archive
      ansible.builtin.command:
        argv: [scrapctl, template, import, "{{ join_template.key }}", "{{ join_archive }}"]
      changed_when: true
  always:
    - name: Remove the archive
      ansible.builtin.file:
        path: "{{ join_archive }}"
        state: absent
