# Shares the volume `photos` with the home network. docs/volumes.md#share-a-volume-with-samba has the commands.
apiVersion: scrap/v1
kind: Grain
metadata:
  name: samba
spec:
  template: samba
  secrets: [samba-password]
  resources: {cpu: 1, memory: 256MiB}
  volumes:
    # The user `family` of this grain is the owner of the volume, whichever id that has on the disk.
    - {name: photos, path: /srv/photos, user: 1000}
  network: {name: grains}
  ingress:
    - {port: 445}
  health:
    listen: {port: 445}
