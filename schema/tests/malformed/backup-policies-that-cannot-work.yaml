apiVersion: scrap/v1
kind: Policy
metadata: {name: p0}
spec: {backup: {targets: [nas, nas]}}
---
apiVersion: scrap/v1
kind: Policy
metadata: {name: p1}
spec: {backup: {targets: [nas], every: 1s}}
---
apiVersion: scrap/v1
kind: Policy
metadata: {name: p2}
spec: {backup: {targets: [nas], keep-last: 0}}
---
apiVersion: scrap/v1
kind: Policy
metadata: {name: p3}
spec: {backup: {targets: [nas], at: 3am}}
