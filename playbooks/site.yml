---
# Everything, from new machines to running services.
- name: Set up the cluster
  ansible.builtin.import_playbook: cluster.yml

- name: Check that the cluster exists
  hosts: localhost
  gather_facts: false
  tasks:
    - name: End check mode without a cluster
      ansible.builtin.fail:
        msg: >-
          cannot compare the grains: check mode has not created the cluster or the context of this controller. hint: run
          cluster.yml without --check first
      when: join_pending | default(false)

# Comes before the services, because mail and XMPP order their certificates through it.
- name: Create the proxy grain
  hosts: localhost
  gather_facts: false
  tags: [ingress]
  roles:
    - role: scrap.cluster.ingress_traefik
      when: ingress_traefik_domains | length > 0

- name: Set up the services
  ansible.builtin.import_playbook: grains.yml

- name: Set up Traefik on machines
  hosts: scrap_proxies
  become: true
  tags: [ingress]
  roles:
    - scrap.cluster.ingress_traefik
