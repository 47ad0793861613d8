---
# The nodes and grains of the cluster that `scrapctl` uses. `ansible-inventory --graph` lists them.
plugin: scrap.cluster.grains
# There is no cluster before cluster.yml has run.
optional: true
