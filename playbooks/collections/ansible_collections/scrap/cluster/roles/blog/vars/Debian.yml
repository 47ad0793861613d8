---
blog_packages: [nginx, openssl]
blog_config: /etc/nginx/nginx.conf
blog_user: www-data
blog_pid_file: /run/nginx.pid
blog_log_socket: /dev/log
