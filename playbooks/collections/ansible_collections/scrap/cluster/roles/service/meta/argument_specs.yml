---
argument_specs:
  main:
    short_description: Tasks that the roles for services share
    description: This role is internal. README.md lists its task files and their variables.
    options: {}
