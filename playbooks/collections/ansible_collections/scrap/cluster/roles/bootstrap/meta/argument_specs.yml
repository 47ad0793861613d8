---
argument_specs:
  main:
    short_description: Install Python and other packages in a grain
    description: Needs only a shell in the grain. Completes an installation that was interrupted.
    options:
      bootstrap_packages:
        description: Packages in addition to Python.
        type: list
        elements: str
        default: []
      bootstrap_debconf:
        description: Lines for C(debconf-set-selections), which apply before packages are installed on Debian.
        type: list
        elements: str
        default: []
