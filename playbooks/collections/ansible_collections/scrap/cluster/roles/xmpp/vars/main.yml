---
xmpp_run_scripts:
  prosody: |
    install -d -o prosody -g prosody /run/prosody
    exec chpst -u prosody prosody -F
