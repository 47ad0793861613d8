# Keeps a DNS record at the public IPv4 address of the home. Store the token first: `scrapctl secret set ddns-token`.
services:
  ddclient:
    image: linuxserver/ddclient:4.0.0
    # Replaces the image's start scripts, which need a writable configuration.
    entrypoint:
      - sh
      - -c
      - TOKEN=$$(cat /run/secrets/ddns-token) exec ddclient --foreground --file /ddclient.conf --cache /tmp/cache
    user: "65534:65534"
    restart: unless-stopped
    secrets: [ddns-token]
    configs:
      - {source: ddclient, target: /ddclient.conf, mode: 0400}
    # ddclient skips an update if its cache has the address. With an empty cache, each start updates the record.
    tmpfs: [/tmp]

configs:
  ddclient: {file: ./ddclient.conf}

secrets:
  ddns-token: {external: true}
