# shellcheck shell=bash
# Tests of the role xmpp. steps.sh describes the functions.

# shellcheck disable=SC2016 # the password contains a dollar sign
XMPP_PASSWORD='s3cret $HOME "ü"'

xmpp_pause_at() { echo prosody half-configured; }

# chat USER PASSWORD OPTION...
chat() {
  client env SSL_CERT_FILE=xmpp-server.pem tools/usr/bin/go-sendxmpp --jserver "$ADDRESS:5222" \
    --username "$1@example.org" --password "$2" "${@:3}"
}

xmpp_use() {
  fetch_certificate xmpp
  echo 'lunch at noon' | chat ana s3cret-ana ben.b@example.org
  refused 'a wrong password' 'auth failure' chat ana wrong ben.b@example.org <<<'text'
}

# The server has kept the message, because its recipient was offline.
xmpp_read() {
  # shellcheck disable=SC2016 # the shell of the client expands the variables
  expect 'the message' 'ana@example.org: lunch at noon' client env SSL_CERT_FILE=xmpp-server.pem bash -c \
    'exec < <(exec timeout 30 tools/usr/bin/go-sendxmpp --listen "$@" 2>&1); grep -m 1 lunch && kill "$!"' bash \
    --jserver "$ADDRESS:5222" --username ben.b@example.org --password "$XMPP_PASSWORD"
}

xmpp_change() {
  play xmpp changed --extra-vars "@$PARTS/changes.yml"
  echo 'a note' | chat ana s3cret-new ana@example.org
  refused 'the old password' 'auth failure' chat ana s3cret-ana ana@example.org <<<'text'
  refused 'a removed user' 'auth failure' chat ben.b "$XMPP_PASSWORD" ana@example.org <<<'text'
}
