---
namespace: scrap
name: cluster
version: 0.1.6
readme: README.md
authors:
  - The SCRAP authors
description: Install and manage SCRAP clusters, and configure the services in their grains
license:
  - MIT
  - Apache-2.0
tags:
  - infrastructure
  - cloud
  - linux
repository: https://docs.scrap.example
