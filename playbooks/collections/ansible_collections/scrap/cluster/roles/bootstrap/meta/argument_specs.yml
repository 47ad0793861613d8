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
      bootstrap_security_mirror:
        description: Source of security updates for a Debian that has none. If it is empty, the role adds no sources.
        type: str
        default: http://deb.debian.org/debian-security
      bootstrap_unattended_upgrades:
        description:
          - Whether the grain installs Debian's updates every day, and then restarts its services.
          - By default C(scrap_unattended_upgrades), or V(false).
        type: bool
