---
blog_packages: [nginx]
blog_config: /usr/local/etc/nginx/nginx.conf
blog_user: www
blog_pid_file: /var/run/nginx.pid
blog_log_socket: /var/run/log
