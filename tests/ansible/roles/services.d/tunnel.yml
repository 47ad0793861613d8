---
# The variables of tunnel.sh. All addresses are in the lab.
mail_tunnel: 8.8.8.9
# Postfix defers and retries within seconds.
mail_postfix_settings:
  smtp_connect_timeout: 3s
  queue_run_delay: 2s
  minimal_backoff_time: 2s
  maximal_backoff_time: 4s
