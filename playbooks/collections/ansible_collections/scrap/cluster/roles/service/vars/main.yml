---
# Certificates, password hashes and generated passwords in the grain.
service_directory: /etc/scrap-service
# The private key with the certificate chain, and the chain alone.
service_key_file: "{{ service_directory }}/server.pem"
service_certificate_file: "{{ service_directory }}/certificate.pem"
service_grain: "{{ scrap_grain | default(inventory_hostname) }}"
service_address: "{{ scrap_address | default(inventory_hostname) }}"
# Under runit there is no system log. The console is not part of the data that is copied to other nodes.
service_logs_to_console: "{{ bootstrap_system.init == 'runit' }}"
service_mode: "{{ bootstrap_check_mode | ternary('check', 'apply') }}"
service_path: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# Marks a grain whose role has finished once.
service_annotation: configured-by

service_acme_file: "{{ service_directory }}/acme.conf"
# For HTTP-01. In a template of the recipe, nginx has port 80.
service_acme_port: 8402
service_acme_secrets: "{{ (service_acme.dns_secrets | default({})).items() | map('join', '=') | join(' ') }}"
# The unit of Prosody reloads with /bin/kill, but its package does not depend on procps.
service_acme_packages: >-
  {{ (['lego'] + {'systemd': ['procps'], 'sysvinit': ['cron']}.get(bootstrap_system.init, []))
  if service_acme else [] }}
service_renewals:
  runit: {name: run, directory: /etc/service/scrap-certificate, mode: "0755"}
  systemd: {name: scrap-certificate.service, directory: /etc/systemd/system, mode: "0644"}
  cron: {name: scrap-certificate, directory: /etc/cron.d, mode: "0644"}
# The files whose change restarts a service. scrap-certificate reloads the services by itself.
service_certificate_files: "{{ [] if service_acme else [service_certificate_file] }}"
