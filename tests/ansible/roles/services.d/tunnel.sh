# shellcheck shell=bash
# Tests of mail through a tunnel. The router has NAT, and the machine `internet` is both sender and recipient.

VPS=8.8.8.9 ROUTER_ADDRESS=8.8.8.1

# with_tunnel STEP PLAYBOOK LOG OPTION...: runs a step such as `play` with the variables of these tests.
with_tunnel() { "$@" --extra-vars "@$PARTS/tunnel.yml"; }

# through_vps CMD...: runs `send` or `imap` on the machine `internet`.
through_vps() { MACHINE=internet ADDRESS=mail.example.org "$@" --connect-to "::$VPS:"; }

# submit SUBJECT OPTION...: sends a message of a user to another domain.
submit() { send "$1" smtp 587 ana@example.org eve@example.net --ssl-reqd --user "$MAIL_ANA" "${@:2}"; }

has_open_tunnel() { [[ $(status_of "$1" tunnel) == *"'open'"* ]]; }

await_tunnel() {
  wait_until 90 'the tunnel is open' has_open_tunnel "$1" ||
    die "the tunnel of $1 is not open: $(status_of "$1" tunnel)"
}

has_deferred_mail() { [[ $(inside mail postqueue -j) == *'"deferred"'*delay_reason* ]]; }

# defer SUBJECT: submits a message in the home network, and waits until its delivery has failed.
defer() {
  expect 'submission without the tunnel' queued submit "$1"
  wait_until 60 'the message is deferred' has_deferred_mail ||
    die "\`$1\` is not deferred: $(inside mail postqueue -j)"
  [ ! -e "$WORK/sink/$1" ] || die "\`$1\` was sent without the tunnel: $(head -n 1 "$WORK/sink/$1")"
}

# The counter also detects attempts that deliver no message.
count_router_packets() {
  lab exec internet -- nft -f - <<RULES
table ip watch {
  chain input { type filter hook input priority 0; ip saddr $ROUTER_ADDRESS tcp dport 25 counter; }
}
RULES
}

router_packets() { lab exec internet -- nft list table ip watch | grep -oP 'packets \K\d+'; }

# sent_from_vps SUBJECT
sent_from_vps() {
  expect "the source of \`$1\`" "port=25 login=no dkim=pass client=$VPS" await_sink "$1"
  [ "$(router_packets)" = 0 ] || die "$(router_packets) packets to port 25 have come from the router"
}

# exchange_mail NAME: receives and sends through the VPS. NAME is part of the subjects.
exchange_mail() {
  local from=eve@example.net
  await_tunnel mail
  expect 'mail for a user' queued through_vps send "$1-in" smtp 25 "$from" ana@example.org --ssl-reqd
  await_message "$MAIL_ANA" INBOX "$1-in" >"$WORK/received"
  expect 'the address of the sender' "[$INTERNET])" grep '^Received: from client.example.net' "$WORK/received"
  expect 'IMAP' INBOX through_vps imap "$MAIL_ANA" ''
  refused 'relaying' 'Relay access denied' through_vps send relayed smtp 25 ana@example.org "$from"
  refused 'port 465 without a login' 'Access denied' through_vps send anonymous smtps 465 ana@example.org "$from"
  refused 'port 587 without a login' 'Access denied' \
    through_vps send anonymous smtp 587 ana@example.org "$from" --ssl-reqd
  expect 'submission' queued through_vps submit "$1-out"
  sent_from_vps "$1-out"
}

test_tunnel_setup() {
  step 'mail: check mode, first run, second run'
  with_tunnel play mail no-grain --check
  refused 'check mode creates no grain' mail ctl info mail
  play_rejected mail 'the address of a VPS' "{mail_tunnel: root@$VPS}"
  with_tunnel play mail first
  expect 'the instructions' "scrapctl network tunnel mail | ssh root@$VPS " \
    grep -A 30 'TASK.*Show the DNS' "$WORK/mail-first.log"
  with_tunnel play_unchanged mail second
  with_tunnel play_unchanged mail finished --check
  # shellcheck disable=SC2034 # mail.sh uses it
  ADDRESS=$(status_of mail address)
  fetch_certificate mail
  start_sink

  step 'mail: before and after the setup of the VPS'
  defer early
  mkdir -p "$LAB_HOME/$NAME/ingress"
  ingress vps mail
  sent_from_vps early
  exchange_mail first
}

test_tunnel_outage() {
  local began
  step 'mail: a move'
  move mail
  wait_healthy mail
  exchange_mail moved

  step 'mail: a message waits for the VPS, through a restart'
  lab exec vps -- wg-quick down scrap 2>"$WORK/vps-down.log"
  defer late
  began=$SECONDS
  ctl stop mail >/dev/null
  step "mail: stopped in $((SECONDS - began)) s"
  ctl start mail >/dev/null
  wait_healthy mail
  lab exec vps -- wg-quick up scrap >"$WORK/vps-up.log" 2>&1 </dev/null
  sent_from_vps late
  exchange_mail returned
}

test_tunnel_off() {
  step 'mail: without the tunnel'
  play mail off
  wait_healthy mail
  expect 'submission' queued submit direct
  expect 'the source' "client=$ROUTER_ADDRESS" await_sink direct
  [ "$(router_packets)" != 0 ] || die 'the counter misses the packets of the router'
  with_tunnel play mail planned --check --tags create
  expect 'the planned change' "$VPS:51820" grep '^+/spec/tunnel' "$WORK/mail-planned.log"
  [ "$(status_of mail tunnel)" = None ] || die 'check mode has added the tunnel'
}

test_tunnel_certificate() {
  step 'mail: the tunnel again, and HTTP-01 through the tunnel of the proxy'
  # The name server of the ACME server needs this port, but has no MX records.
  lab exec internet -- kill "$(cat "$WORK/dns.pid")"
  start_ingress
  ingress point "$VPS"
  play site proxy --tags ingress --extra-vars "@$PARTS/ingress.yml" \
    --extra-vars "{ingress_traefik_arguments: [--tunnel=$VPS, --dns-resolver=$INTERNET:53]}"
  with_tunnel with_acme play mail failed
  expect 'the hint' 'an open tunnel to this VPS' grep -A 40 'TASK.*Show the DNS' "$WORK/mail-failed.log"
  ingress vps mail
  await_tunnel proxy
  await_tunnel mail
  inside mail scrap-certificate now >/dev/null
  await_certificate mail >/dev/null
  cp "$WORK/root.pem" "$WORK/mail-server.pem"
  expect 'IMAP with the certificate' INBOX through_vps imap "$MAIL_ANA" ''
}

test_tunnel() {
  count_router_packets
  test_tunnel_setup
  test_tunnel_outage
  test_tunnel_off
  test_tunnel_certificate
}
