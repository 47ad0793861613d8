--- # noqa: schema[tasks]
# Because of the name of this role, ansible-lint mistakes this file for a list of tasks.
argument_specs:
  main:
    short_description: Synchronisation for Taskwarrior 2 with taskd
    options:
      tasks_users:
        description: Names of the users. Other users are suspended, and their tasks stay.
        type: list
        elements: str
        required: true
      tasks_organization:
        description: The organization of the users, which is part of their credentials.
        type: str
        default: home
      tasks_hostname:
        description: DNS name of the server. By default, clients use the address of the grain.
        type: str
        default: ""
