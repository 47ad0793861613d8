---
apiVersion: scrap/v1
kind: Grain
metadata:
  name: notes
  labels: {app: notes}
spec:
  template: process
  command: [sleep, "100000"]
  place: {prefer: ada}
  volumes: [{name: papers}]
  devices: [{source: "usb:1a86:7523", optional: true}]
---
apiVersion: scrap/v1
kind: Volume
metadata:
  name: papers
  annotations: {note: scans}
spec:
  policy: relaxed
  placement: {prefer: ada}
