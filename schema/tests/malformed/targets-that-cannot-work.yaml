apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t0}
spec: {restic: {repository: /mnt/backup}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t1}
spec: {restic: {repository: backup}, node: ada}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t2}
spec: {restic: {repository: "rest:http://nas/r"}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t3}
spec: {restic: {repository: "rest:https://kim:secret@nas/r"}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t4}
spec: {restic: {repository: "sftp:-oProxyCommand=x:/r"}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t5}
spec: {zfs: {host: nas, dataset: "tank/a;b"}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t6}
spec: {zfs: {host: nas, dataset: tank/b}, ssh: {hostKey: AAAA}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t7}
spec: {removable: {disks: [{name: red, guid: "12"}]}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t8}
spec: {node: ada, removable: {disks: [{name: red, guid: 1527364850192837465}]}}
---
apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: t9}
spec: {node: ada, removable: {disks: [{name: red, guid: "1"}, {name: blue, guid: "1"}]}}
