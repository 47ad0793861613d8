apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: cold}
spec: {}
