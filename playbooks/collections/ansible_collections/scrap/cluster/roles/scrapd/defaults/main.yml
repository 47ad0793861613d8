---
# meta/argument_specs.yml describes the variables. Ansible validates them also in runs with --tags that gather no facts.
scrapd_packages: "{{ scrap_packages | default(playbook_dir ~ '/../target/packages') }}"
scrapd_version: "{{ scrap_version | default('') }}"
scrapd_name: "{{ scrap_name | default(inventory_hostname_short) }}"
scrapd_role: "{{ scrap_role | default('data') }}"
scrapd_datasets: "{{ scrap_datasets | default('zfs') }}"
scrapd_dataset: "{{ scrap_pool | default('tank') }}/scrap"
scrapd_runtime: "{{ 'jail' if ansible_facts.system | default('') == 'FreeBSD' else 'lxc' }}"
scrapd_format: auto
scrapd_address: "{{ ansible_facts.default_ipv4.address | default('') }}"
scrapd_uplink: "{{ ansible_facts.default_ipv4.interface | default('') }}"
scrapd_labels: {}
scrapd_pools: {}
scrapd_directories: {}
scrapd_devices: {}
scrapd_config: {}
scrapd_timeout: 120
