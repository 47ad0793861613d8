---
- name: Enable the health checks
  scrap.cluster.apply:
    manifests: ["{{ service_final_manifest }}"]
    scrapctl_path: "{{ service_client.scrapctl_path | default(omit) }}"
    server: "{{ service_client.server | default(omit) }}"
    context: "{{ service_client.context | default(omit) }}"
  delegate_to: localhost
