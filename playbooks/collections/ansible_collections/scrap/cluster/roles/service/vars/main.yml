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
