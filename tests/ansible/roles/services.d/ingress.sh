# shellcheck shell=bash
# Tests of the proxy as a grain, and of the certificates of mail (HTTP-01) and XMPP (DNS-01). tests/lab/ingress provides
# the ACME server and the name server.

PROXY=10.99.1.80

ingress() { "$ROOT/tests/lab/ingress" --name "$NAME" "$@"; }

# with_acme STEP PLAYBOOK LOG OPTION...: runs a step such as `play` with the variables of these tests.
with_acme() { "$@" --extra-vars "@$PARTS/ingress.yml"; }

start_ingress() {
  ingress up >/dev/null
  client curl -fsS -d "{\"host\": \"deb.debian.org\", \"addresses\": [\"$INTERNET\"]}" "http://$INTERNET:8055/add-a"
  cp "$LAB_HOME/$NAME/ingress/root.pem" "$WORK"
}

# served GRAIN NAME PORT OPTION...: prints the serial number of the certificate on a port, if a client accepts it.
served() {
  local answer
  answer=$(client openssl s_client -connect "$(status_of "$1" address):$3" -CAfile root.pem -verify_hostname "$2" \
    -verify_return_error "${@:4}" 2>&1 </dev/null) || { echo "$answer" && return 1; }
  openssl x509 -noout -serial <<<"$answer"
}

mail_serials() { served mail mail.example.org 993 && served mail mail.example.org 25 -starttls smtp; }

xmpp_serials() { served xmpp example.org 5222 -starttls xmpp -xmpphost example.org; }

# serves_other ROLE SERIAL: prints the serial number if all ports have the same one, and it is not the given one.
serves_other() {
  local serials
  serials=$("$1_serials" | sort -u) && [[ $serials =~ ^serial=[0-9A-F]+$ && $serials != "$2" ]] && echo "$serials"
}

# await_certificate ROLE [SERIAL]
await_certificate() {
  wait_until 60 'a new certificate is served' serves_other "$1" "${2:-}" ||
    die "$1 serves no new certificate: $("$1_serials")"
}

# without_order CMD...: fails if the ACME server gets an order during a command.
without_order() {
  local before
  before=$(ingress orders)
  "$@"
  [ "$(ingress orders)" = "$before" ] || die "\`$*\` has ordered a certificate"
}

# site.yml would also configure the nodes.
play_proxy() { with_acme "$1" site "$2" --tags ingress "${@:3}"; }

test_proxy() {
  step 'proxy: check mode, first run, second run, other variables'
  play_proxy play check --check
  refused 'check mode creates no proxy' 'has no proxy' ctl proxy info
  play_proxy play first
  expect 'the instructions' "$PROXY" grep -A 20 'TASK.*Show what' "$WORK/site-first.log"
  play_proxy play_unchanged second
  play_proxy play_unchanged finished --check
  play_proxy play changed --extra-vars '{ingress_traefik_not_local: [10.99.0.77/32]}'
  expect 'the changed setting' 10.99.0.77 ctl get grain proxy --bare
}

test_failed_order() {
  step 'mail: an order without the port forward'
  with_acme play mail failed
  expect 'the reason' 'acme:error:connection' cat "$WORK/mail-failed.log"
  expect 'the hint' 'must forward port 80' grep -A 30 'TASK.*Show the DNS' "$WORK/mail-failed.log"
  refused 'the previous certificate is served' 'self-signed' mail_serials
  without_order with_acme play mail paused
  expect 'the pause' 'less than 15 minutes ago' cat "$WORK/mail-paused.log"
  ingress forward "$PROXY"
  inside mail scrap-certificate now >/dev/null
}

test_dns_order() {
  step 'xmpp: an order by DNS-01'
  play xmpp self-signed
  # shellcheck disable=SC2016 # the shell in the grain expands the variables
  inside xmpp install /dev/stdin /bin/dns-hook <<<'#!/bin/sh
[ "$TOKEN" = s3cret-token ] || { echo "wrong token $TOKEN" && exit 1; }
exec busybox wget -qO- --post-data "{\"host\": \"$2\", \"value\": \"$3\"}" http://8.8.8.8:8055/set-txt'
  printf s3cret-wrong | ctl secret set dns-token
  with_acme play xmpp failed
  expect 'the hidden token' 'wrong token ***' inside xmpp sh -c 'cat /etc/scrap-service/acme/*/lego.log'
  printf s3cret-token | ctl secret set dns-token
  ctl restart xmpp >/dev/null
  inside xmpp scrap-certificate now >/dev/null
}

test_renewal() {
  local role=$1 serial restart=(sv restart scrap-certificate)
  [ "$INIT" = runit ] || restart=(systemctl restart scrap-certificate)
  serial=$(await_certificate "$role")
  step "$role: second run, and check mode"
  without_order with_acme play_unchanged "$role" second
  without_order with_acme play_unchanged "$role" finished --check
  step "$role: unattended renewal"
  # The age of this file is the age of the certificate.
  inside "$role" sh -c 'touch -d "20 years ago" /etc/scrap-service/acme/*/issued.pem'
  inside "$role" "${restart[@]}" >/dev/null
  await_certificate "$role" "$serial" >/dev/null
  without_order with_acme play_unchanged "$role" renewed
}

test_acme_off() {
  step 'xmpp: without ACME'
  play xmpp off
  refused 'the self-signed certificate returns' 'self-signed' xmpp_serials
  expect 'the renewal' 'ACME is off' inside xmpp scrap-certificate
  step 'xmpp: with ACME again'
  without_order with_acme play xmpp on
  await_certificate xmpp >/dev/null
}

test_ingress() {
  test_proxy
  test_failed_order
  test_renewal mail
  test_dns_order
  test_renewal xmpp
  test_acme_off
}
