---
scrapd_config_dir: /etc/scrap
scrapd_data_dir: /var/lib/scrap
scrapd_run_dir: /run/scrap
scrapd_system_formats: [deb, archive]
scrapd_container_packages:
  [lxc, lxcfs, apparmor, uidmap, nftables, iptables, iproute2, crun, e2fsprogs, smartmontools, wireguard-tools]
scrapd_client_packages: [ca-certificates, restic, openssh-client]
