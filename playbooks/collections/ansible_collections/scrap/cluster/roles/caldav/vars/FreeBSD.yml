---
# The name of the package contains the version of Python, so this is the name of the port.
caldav_packages: [www/radicale]
caldav_config: /usr/local/etc/radicale/config
caldav_data: /var/db/radicale
