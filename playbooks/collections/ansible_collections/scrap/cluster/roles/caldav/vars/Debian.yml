---
caldav_packages: [radicale, python3-bcrypt, openssl]
caldav_config: /etc/radicale/config
caldav_data: /var/lib/radicale
