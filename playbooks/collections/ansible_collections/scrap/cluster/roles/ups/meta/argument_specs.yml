---
argument_specs:
  main:
    short_description: Report power failures from Network UPS Tools to the cluster
    options:
      ups_primary:
        description: >-
          The host with the data cable of the UPS, or the address of another server of NUT. By default the machine
          itself. Set it in the inventory, because the primary finds its secondaries there.
        type: str
      ups_server:
        description: The address at which secondaries reach the primary. By default its `ansible_host`.
        type: str
      ups_name:
        description: The name of the UPS in NUT.
        type: str
        default: ups
      ups_driver:
        description: The driver. `nut-scanner` finds it.
        type: str
        default: usbhid-ups
      ups_port:
        description: The port of the driver.
        type: str
        default: auto
      ups_driver_options:
        description: Further keys of ups.conf. A flag has the value `true`.
        type: dict
        default: {}
      ups_primary_password:
        description: The password of the primary, which may shut all machines down. Required on the primary.
        type: str
        default: ""
        no_log: true
      ups_secondary_user:
        description: The user of the secondaries.
        type: str
        default: secondary
      ups_secondary_password:
        description: The password of the secondaries. Required if there are any.
        type: str
        default: ""
        no_log: true
      ups_poll_seconds:
        description: The interval at which upsmon reads the state of the UPS.
        type: int
        default: 5
      ups_secondary_seconds:
        description: The maximum time that the primary waits for the secondaries to be off, after all grains have stopped.
        type: int
        default: 30
      ups_trust_worker:
        description: Whether a worker gets a token with the role `operator`. Otherwise its primary reports for it.
        type: bool
        default: false
      ups_shutdown_command:
        description: The command that switches the machine off. By default `shutdown`.
        type: str
