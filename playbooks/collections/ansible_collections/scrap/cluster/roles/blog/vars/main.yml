---
blog_root: /srv/blog
blog_host: "{{ blog_hostname or service_address }}"
blog_run_scripts:
  nginx: |
    exec nginx -g 'daemon off;'
