---
argument_specs:
  main:
    short_description: Git repositories over ssh
    options:
      git_keys:
        description: Public ssh keys, as lines of C(.pub) files. Each can read and write all repositories.
        type: list
        elements: str
        required: true
      git_repositories:
        description: Names of the repositories to create, such as V(notes) or V(ana/thesis). None is ever removed.
        type: list
        elements: str
        default: []
      git_default_branch:
        description: The first branch of new repositories.
        type: str
        default: main
