---
# With fewer nodes, a synchronous grain is silent whenever its only copy is off.
- name: List the nodes
  scrap.cluster.info:
    gather: [nodes]
  register: service_nodes
  # A token for the grains of one user cannot read them.
  failed_when: false

- name: Use the policy standard
  vars:
    service_data_nodes: >-
      {{ service_nodes.nodes | default([]) | map(attribute='status') | selectattr('role', '==', 'data') | list }}
    service_sync_nodes: "{{ service_data_nodes | selectattr('canSync', 'defined') | selectattr('canSync') | list }}"
    service_is_lossless: >-
      {{ service_cluster.grains | selectattr('metadata.name', '==', service_manifest.metadata.name)
      | selectattr('status.sync', 'defined') | list | length > 0 }}
  when: service_sync_nodes | length < 3 and not service_is_lossless | bool
  block:
    - name: Replace the policy
      ansible.builtin.set_fact:
        service_manifest: "{{ service_manifest | combine({'spec': {'policy': 'standard'}}, recursive=true) }}"

    - name: Explain the policy
      ansible.builtin.debug:
        msg: >-
          The grain has the policy standard, so a failover loses its last writes. The policy lossless needs three nodes
          with ZFS and iptables. To use it anyway, set {{ service_role }}_manifest: {spec: {policy: lossless}}
