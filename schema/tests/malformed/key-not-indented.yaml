apiVersion: scrap/v1
kind: Grain
metadata:
  name: web
spec:
  command: [sleep, infinity]
policy: prompt
  running: true
