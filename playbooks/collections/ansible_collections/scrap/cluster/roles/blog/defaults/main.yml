---
blog_source: ""
blog_hostname: ""
blog_redirect_to_https: "{{ blog_certificate | length > 0 }}"
blog_access_log: false
blog_certificate: ""
blog_private_key: ""
