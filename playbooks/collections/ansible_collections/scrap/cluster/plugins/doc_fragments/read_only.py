"""Documentation of the modules that change nothing."""

from __future__ import annotations


class ModuleDocFragment:
    """Attributes of these modules."""

    DOCUMENTATION = r"""
options: {}
attributes:
  check_mode:
    description: The module never changes anything.
    support: full
  diff_mode:
    description: The module never changes anything.
    support: none
"""
