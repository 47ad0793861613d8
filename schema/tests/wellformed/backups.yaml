apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: cloud}
spec:
  restic:
    repository: s3:https://s3.example.org/scrap
    credentials: {user: AKIA1234, secret: s3-key}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: usb}
spec:
  node: ada
  removable: {disks: [{name: red, guid: "18446744073709551615"}]}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: nas}
spec:
  zfs: {host: root@nas.example.org, dataset: tank/scrap-backup}
  ssh: {key: nas-key, port: 2222}
---
apiVersion: scrap/v1
kind: Policy
metadata: {name: mail}
spec:
  backup: {targets: [cloud, usb], at: "03:00+01:00", keep-daily: 7, keepYearly: 2}
---
apiVersion: scrap/v1
kind: Grain
metadata: {name: db}
spec:
  template: debian
  backup: {preSnapshot: {command: [/usr/local/bin/dump]}}
