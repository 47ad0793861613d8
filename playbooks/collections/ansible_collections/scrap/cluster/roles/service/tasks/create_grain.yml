---
- name: Read the manifest for {{ service_role }}
  ansible.builtin.set_fact:
    service_manifest: >-
      {{ lookup('ansible.builtin.file', playbook_dir ~ '/manifests/services/' ~ service_role ~ '.yaml') | from_yaml
      | combine(lookup('ansible.builtin.vars', service_role ~ '_manifest', default={}), recursive=true) }}
    service_client: >-
      {{ {'scrapctl_path': scrapctl_path | default(lookup('ansible.builtin.env', 'SCRAPCTL_PATH')),
      'server': scrap_server | default(''), 'context': scrap_context | default('')}
      | dict2items | selectattr('value') | items2dict }}

- name: Add the route or the secrets for ACME to the manifest
  ansible.builtin.set_fact:
    service_manifest: >-
      {{ service_manifest | combine({'spec': service_additions | dict2items | selectattr('value') | items2dict},
      recursive=true, list_merge='append_rp') }}
  vars:
    service_order: "{{ lookup('ansible.builtin.vars', service_role ~ '_acme', default={}) }}"
    service_host: >-
      {{ xmpp_domain if service_role == 'xmpp' else mail_hostname | default('mail.' ~ mail_domains[0]) }}
    service_additions:
      ingress: >-
        {{ [] if service_order.dns_provider | default('')
        else [{'port': service_acme_port, 'host': service_host, 'public': true, 'scheme': 'acme'}] }}
      secrets: >-
        {{ ((service_order.dns_secrets | default({})).values() | list + [service_order.server_root | default('')])
        | select | unique | list }}
  when: service_role in ['mail', 'xmpp'] and service_order | length > 0

# The keys of a tunnel in the manifest have priority.
- name: Add the tunnel to the manifest
  ansible.builtin.set_fact:
    service_manifest: "{{ {'spec': {'tunnel': service_tunnel}} | combine(service_manifest, recursive=true) }}"
  vars:
    service_tunnel: {endpoint: "{{ mail_tunnel }}", ports: [25, 465, 587, 993], outbound: [25]}
  when: service_role == 'mail' and mail_tunnel | default('', true) != ''

- name: Create the grain for {{ service_role }}
  module_defaults:
    scrap.cluster.info: "{{ service_client }}"
    scrap.cluster.apply: "{{ service_client }}"
  vars:
    service_name: "{{ service_manifest.metadata.name }}"
    service_hosts: "{{ groups.scrap_grains | default([]) | intersect([service_name, service_name ~ '.grain']) }}"
    service_existing: >-
      {{ service_cluster.grains | map(attribute='metadata') | selectattr('name', '==', service_name) | list }}
    service_configured: >-
      {{ service_manifest
      | combine({'metadata': {'annotations': {service_annotation: service_role}}}, recursive=true) }}
    service_unconfigured: >-
      {{ service_manifest
      | combine({'spec': service_manifest.spec | dict2items | rejectattr('key', '==', 'health') | items2dict}) }}
  block:
    - name: List the grains
      scrap.cluster.info:
        gather: [grains]
      register: service_cluster

    - name: Choose a policy that the cluster can keep
      ansible.builtin.include_tasks: choose_policy.yml
      when:
        - service_manifest.spec.policy | default('') == 'lossless'
        - lookup('ansible.builtin.vars', service_role ~ '_manifest', default={}).spec.policy is not defined

    - name: Refuse to take over another grain
      ansible.builtin.fail:
        msg: >-
          cannot create the grain {{ service_name }}: a grain without the label service={{ service_role }} has this
          name. hint: choose another name with the variable {{ service_role }}_manifest: {metadata: {name: NAME}}
      when:
        - service_existing | length > 0
        - service_existing[0].labels.service | default('') != service_role

    # Failed health checks would restart the grain while the role configures it.
    - name: Apply the manifest, with health checks only if the grain is configured
      scrap.cluster.apply:
        manifests:
          - >-
            {{ service_configured if service_annotation in service_existing[0].annotations | default({})
            else service_unconfigured }}

    - name: Read the inventory again
      ansible.builtin.meta: refresh_inventory

    # Otherwise the next play would have no host, and the playbook would succeed without a service.
    - name: Require the grain in the inventory
      ansible.builtin.fail:
        msg: >-
          cannot configure the grain {{ service_name }}: it is not in the inventory of Ansible.
          hint: run ansible-playbook in {{ playbook_dir }}, or add an inventory with `plugin: scrap.cluster.grains`
      when:
        - service_hosts | length == 0
        - service_existing | length > 0 or not ansible_check_mode

    # The name selects the grain, because its clones have the same labels.
    - name: Select the grain for the next play
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: selected_{{ service_role }}
        service_role: "{{ service_role }}"
        service_final_manifest: "{{ service_configured }}"
        service_client: "{{ service_client }}"
      loop: "{{ service_hosts }}"
      changed_when: false
