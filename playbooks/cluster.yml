---
# Turns the machines of inventory/nodes.yml into a cluster. Run it again to add machines or to change their settings.
- name: Install SCRAP and form the cluster
  hosts: scrap_machines
  become: true
  tags: [nodes]
  roles:
    - role: scrap.cluster.zpool
      when: scrapd_role != 'witness' and scrapd_datasets == 'zfs'
    - role: scrap.cluster.scrapd
    - role: scrap.cluster.join

- name: Check which cluster the following plays use
  hosts: localhost
  gather_facts: false
  tags: [always]
  tasks:
    - name: Check the context of the controller
      ansible.builtin.include_role:
        name: scrap.cluster.join
        tasks_from: check_context
      when: join_cluster_id is defined and not join_pending | default(false)

- name: React to power failures
  hosts: scrap_ups
  become: true
  tags: [ups]
  roles:
    - scrap.cluster.ups

- name: Collect metrics
  hosts: "{{ ['scrap_prometheus', 'scrap_machines'] if groups.scrap_prometheus | default([]) else '!all' }}"
  become: true
  tags: [monitoring]
  roles:
    - scrap.cluster.monitoring
