---
bootstrap_packages: []
bootstrap_debconf: []
