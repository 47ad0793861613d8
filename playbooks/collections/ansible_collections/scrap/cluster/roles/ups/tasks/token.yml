---
# Local users are only viewers on a node that does not vote, and the cluster changes its voters by itself.
- name: Try the present token
  ansible.builtin.shell: >-
    [ -s {{ ups_config_dir }}/scrap.pass ] || exit 4;
    SCRAP_PASS=$(cat {{ ups_config_dir }}/scrap.pass) PATH=/usr/local/bin:$PATH scrapctl
    --timeout 20s --output name node ls
  register: ups_access
  check_mode: false
  changed_when: false
  failed_when: false

# A new token also has the present addresses and certificate of the cluster.
- name: Replace the token
  when: ups_access.rc != 0
  block:
    - name: Create a token
      scrap.cluster.token:
        name: ups-{{ ups_node }}
        role: operator
        expires: 3650d
        context: "{{ scrap_context | default(omit) }}"
        scrapctl_path: "{{ scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')) }}"
      delegate_to: localhost
      become: false
      register: ups_token
      no_log: true

    - name: Store the token
      ansible.builtin.copy:
        content: "{{ ups_token.connection }}"
        dest: "{{ ups_config_dir }}/scrap.pass"
        owner: root
        group: nut
        mode: "0640"
      no_log: true
  rescue:
    - name: Show the error without the token
      ansible.builtin.fail:
        msg: "cannot create the token ups-{{ ups_node }}: {{ ansible_failed_result.msg }}"
