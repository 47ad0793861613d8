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
