---
plugin: scrap.cluster.grains
