apiVersion: scrap/v1
kind: Network
metadata: {name: grains}
spec: {v4: 10.99.1.0/24}
---
# Snapshots of the backend `dir` read all files, so this policy takes few.
apiVersion: scrap/v1
kind: Policy
metadata: {name: seldom}
spec:
  replicate: {every: 1h, copies: 0, alertAfter: 2h}
  failover: {mode: auto, after: 0s, maxDataLoss: 2h}
---
apiVersion: scrap/v1
kind: Policy
metadata: {name: often}
spec:
  replicate: {every: 5s, copies: 1, alertAfter: 1h}
  failover: {mode: auto, after: 0s, maxDataLoss: 1h}
