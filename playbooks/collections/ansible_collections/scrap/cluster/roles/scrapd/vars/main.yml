---
scrapd_has_data: "{{ scrapd_role != 'witness' }}"
scrapd_runs_containers: "{{ scrapd_has_data and scrapd_runtime in ['lxc', 'jail'] }}"
scrapd_listen: "{{ '[' ~ scrapd_address ~ ']' if ':' in scrapd_address else scrapd_address }}"

# The content of scrapd.toml.
scrapd_base_settings:
  data_dir: "{{ scrapd_data_dir }}"
  run_dir: "{{ scrapd_run_dir }}"
  name: "{{ scrapd_name }}"
  role: "{{ scrapd_role }}"
  labels: "{{ scrapd_labels }}"
  listen:
    api: "{{ scrapd_listen }}:7272"
    peer: "{{ scrapd_listen }}:7273"
  host: "{{ {'datasets': scrapd_datasets, 'runtime': scrapd_runtime} if scrapd_has_data else {} }}"
  network: "{{ {'uplink': scrapd_uplink} if scrapd_runs_containers and scrapd_uplink else {} }}"
  pools: "{{ scrapd_pools }}"
  directories: "{{ scrapd_directories }}"
  devices: "{{ scrapd_devices }}"
scrapd_settings: >-
  {{ scrapd_base_settings
  | combine({'host': {'dataset': scrapd_dataset}} if scrapd_has_data and scrapd_datasets == 'zfs' else {},
  scrapd_config, recursive=true) }}

# The keys that scrap.cluster.node_info returns, with their new values.
scrapd_fixed_settings:
  name: "{{ scrapd_settings.name }}"
  role: "{{ scrapd_settings.role }}"
  data_dir: "{{ scrapd_settings.data_dir }}"
  host.datasets: "{{ scrapd_settings.host.datasets | default('dir') }}"
  host.runtime: "{{ scrapd_settings.host.runtime | default('process') }}"
  host.dataset: "{{ scrapd_settings.host.dataset | default('') }}"
  host.mount: "{{ scrapd_settings.host.mount | default('') }}"

# An installation keeps its format. Otherwise the programs in /usr/local would hide those of the Debian package.
scrapd_formats: >-
  {{ ['deb' if scrapd_machine.program in ['/usr/bin/scrapd', '/bin/scrapd'] else 'archive'] if scrapd_machine.program
  else scrapd_system_formats if scrapd_format == 'auto' else [scrapd_format] }}
