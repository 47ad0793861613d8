---
- name: Install the certificate
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: certificate
  vars:
    service_names: ["{{ blog_host }}", "{{ service_address }}"]
    service_group: "0"
    service_certificate: "{{ blog_certificate }}"
    service_private_key: "{{ blog_private_key }}"

- name: Create the directory of the site
  ansible.builtin.file:
    path: "{{ blog_root }}"
    state: directory
    mode: "0755"

- name: Copy the site
  ansible.builtin.copy:
    src: "{{ blog_source }}/"
    dest: "{{ blog_root }}/"
    mode: "0644"
    directory_mode: "0755"
  when: blog_source | length > 0

- name: Write a first page
  ansible.builtin.copy:
    content: "<!doctype html><title>{{ blog_host }}</title><p>This site has no pages yet.</p>\n"
    dest: "{{ blog_root }}/index.html"
    mode: "0644"
    force: false
  when: blog_source | length == 0

- name: Configure nginx
  ansible.builtin.template:
    src: nginx.conf.j2
    dest: "{{ blog_config }}"
    mode: "0644"

- name: Start nginx
  ansible.builtin.import_role:
    name: scrap.cluster.service
    tasks_from: start
  vars:
    service_name: nginx
    service_port: 443
    service_files: ["{{ blog_config }}", "{{ service_certificate_file }}"]

- name: Show how to connect
  ansible.builtin.debug:
    msg: "{{ blog_notes + service_certificate_note }}"
  vars:
    blog_scheme: "{{ blog_redirect_to_https | bool | ternary('https', 'http') }}"
    blog_notes:
      - "URL: {{ blog_scheme }}://{{ '[' ~ blog_host ~ ']' if ':' in blog_host else blog_host }}/"
