---
argument_specs:
  main:
    short_description: A static web site with nginx
    options:
      blog_source:
        description: Directory with the files of the site, on the machine that runs Ansible.
        type: str
        default: ""
      blog_hostname:
        description: DNS name of the site. By default, visitors use the address of the grain.
        type: str
        default: ""
      blog_redirect_to_https:
        description: Whether HTTP only redirects to HTTPS. By default, it does if O(blog_certificate) is set.
        type: bool
      blog_access_log:
        description: Whether to log each request.
        type: bool
        default: false
      blog_certificate:
        description: The certificate chain, as the text of a PEM file. By default, the certificate is self-signed.
        type: str
        default: ""
      blog_private_key:
        description: The private key of the certificate, as the text of a PEM file.
        type: str
        default: ""
        no_log: true
