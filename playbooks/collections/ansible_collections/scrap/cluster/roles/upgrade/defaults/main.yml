---
# meta/argument_specs.yml describes the variables.
upgrade_timeout: 900
upgrade_require_healthy: true
