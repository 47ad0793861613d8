# shellcheck shell=bash
# Tests of the role mail. steps.sh describes the functions.

MAIL_ANA=ana@example.org:s3cret-ana
# shellcheck disable=SC2016 # the password contains a dollar sign
MAIL_BEN='ben@example.org:s3cret $HOME "ü"'
# The standard test text that every spam filter rejects.
GTUBE='XJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X'

mail_pause_at() { echo dovecot-core half-configured; }

# message FROM TO SUBJECT [TEXT]: prints a message.
message() {
  printf '%s\r\n' "From: Sender <$1>" "To: <$2>" "Subject: $3" "Date: $(date -R)" \
    "Message-ID: <$RANDOM.$RANDOM@${1#*@}>" 'MIME-Version: 1.0' 'Content-Type: text/plain' '' \
    "${4:-Shall we meet at the old bridge on Sunday, walk along the river, and have lunch in the village afterwards?}"
}

# smtp SCHEME PORT FROM TO OPTION...: sends the message from stdin. The output contains the answers of the server.
smtp() {
  client curl -vsS --cacert mail-server.pem "$1://$ADDRESS:$2/client.example.net" --mail-from "$3" --mail-rcpt "$4" \
    --upload-file - "${@:5}" 2>&1
}

# send SUBJECT SCHEME PORT FROM TO OPTION...
send() { message "$4" "$5" "$1" | smtp "${@:2}"; }

# imap LOGIN PATH OPTION...
imap() { client curl -sS --cacert mail-server.pem --user "$1" "imaps://$ADDRESS/$2" "${@:3}"; }

# find_message LOGIN FOLDER SUBJECT: prints the UID of a message, or fails.
find_message() { imap "$1" "$2" --request "UID SEARCH SUBJECT $3" | grep -oE '[0-9]+'; }

# await_message LOGIN FOLDER SUBJECT: prints a message when it has been delivered.
await_message() {
  local uid
  uid=$(wait_until 60 'the message is delivered' find_message "$@") || die "no message \`$3\` in $2 of ${1%%:*}"
  imap "$1" "$2;UID=$uid"
}

# await_sink SUBJECT: prints a message when the sink has received it.
await_sink() {
  wait_until 60 'the sink has the message' test -e "$WORK/sink/$1" || die "the sink has not received \`$1\`"
  cat "$WORK/sink/$1"
}

has_learned() { inside mail rspamc stat | grep -E "BAYES_$1 .* learned: 1;"; }

start_sink() {
  # The sink verifies signatures with the record that the role has printed.
  grep -m 1 '^ *"mail._domainkey.example.org. TXT' "$WORK/mail-first.log" |
    sed 's/.* TXT \\"//; s/\\" \\"//g; s/\\".*//' >"$WORK/dkim-record"
  mkdir -p "$WORK/sink"
  serve sink env PYTHONPATH=tools/usr/lib/python3/dist-packages /usr/bin/python3 -B "$PARTS/mail_sink.py" "$INTERNET"
  wait_until 60 'the sink listens' grep -q listening "$WORK/sink.log" || die "no mail sink: $(cat "$WORK/sink.log")"
}

mail_use() {
  fetch_certificate mail
  start_sink
  mail_receive
  mail_submit
  mail_filter
}

mail_receive() {
  local from=eve@example.net
  expect 'mail for a user' queued send first smtp 25 "$from" ana@example.org --ssl-reqd
  mail_read
  expect 'mail with an extension' queued send extension smtp 25 "$from" ana+shop@example.org
  expect 'the extension' 'Subject: extension' await_message "$MAIL_ANA" INBOX extension
  expect 'mail for an alias' queued send alias smtp 25 "$from" info@example.org
  expect 'the alias' 'Subject: alias' await_message "$MAIL_BEN" INBOX alias
  expect 'mail for any address' queued send any smtp 25 "$from" any@lists.example.org
  expect 'the alias of a domain' 'Subject: any' await_message "$MAIL_BEN" INBOX any
  expect 'mail for the postmaster' queued send complaint smtp 25 "$from" postmaster@example.org
  expect 'the postmaster' 'Subject: complaint' await_message "$MAIL_ANA" INBOX complaint
  refused 'an unknown user' 'User unknown' send unknown smtp 25 "$from" unknown@example.org
  refused 'relaying' 'Relay access denied' send relayed smtp 25 ana@example.org "$from"
  refused 'a wrong password' 'Login denied' imap ana@example.org:wrong INBOX
}

mail_submit() {
  local to=eve@example.net port
  expect 'submission' queued send starttls smtp 587 ana@example.org "$to" --ssl-reqd --user "$MAIL_ANA"
  expect 'the signature' 'port=25 login=no dkim=pass' await_sink starttls
  expect 'submission from an alias' queued send tls smtps 465 news@lists.example.org "$to" --user "$MAIL_BEN"
  expect 'the signature of the second domain' 'port=25 login=no dkim=pass' await_sink tls
  refused 'submission without a login' 'Access denied' send anonymous smtps 465 ana@example.org "$to"
  refused 'the address of another user' 'not owned by user' send other smtps 465 ben@example.org "$to" \
    --user "$MAIL_ANA"
  for port in 25 587; do
    client curl -sS "smtp://$ADDRESS:$port" --request 'EHLO client.example.net' >"$WORK/ehlo"
    expect "port $port offers TLS" STARTTLS cat "$WORK/ehlo"
    ! grep -q AUTH "$WORK/ehlo" || die "port $port offers a login without TLS"
  done
}

mail_filter() {
  local from=eve@example.net to=ana@example.org uid
  refused 'certain spam' '554 5.7.1' smtp smtp 25 "$from" "$to" < <(message "$from" "$to" spam "$GTUBE")
  # The missing headers give a score between the limits for Junk and for the rejection.
  expect 'probable spam' queued smtp smtp 25 "$from" "$to" < <(printf 'Subject: offer\r\n\r\nBuy it.\r\n')
  expect 'the folder Junk' 'X-Spam: Yes' await_message "$MAIL_ANA" Junk offer
  uid=$(find_message "$MAIL_ANA" INBOX complaint)
  imap "$MAIL_ANA" INBOX --request "UID MOVE $uid Junk" >/dev/null
  wait_until 30 'the filter has learned' has_learned SPAM >/dev/null || die 'a move to Junk has not trained the filter'
  uid=$(find_message "$MAIL_ANA" Junk complaint)
  imap "$MAIL_ANA" Junk --request "UID MOVE $uid INBOX" >/dev/null
  wait_until 30 'the filter has learned' has_learned HAM >/dev/null || die 'a move from Junk has not trained the filter'
}

mail_read() { expect 'the first message' 'old bridge' await_message "$MAIL_ANA" INBOX first; }

mail_change() {
  play_rejected mail 'mail_aliases or mail_postmaster' '{mail_aliases: {info@example.org: [typo@example.org]}}'
  play mail changed --extra-vars "@$PARTS/changes.yml"
  expect 'submission' queued send relay smtps 465 ana@example.org eve@example.net --user "$MAIL_ANA"
  expect 'the relay host' 'port=587 login=yes dkim=pass' await_sink relay
}

# is_copied_since SECONDS: succeeds if the copy of the grain is newer than this value of the shell's clock.
is_copied_since() {
  local lag
  lag=$(status_of mail lagMs)
  [ "$lag" != None ] && [ "$lag" -lt $(((SECONDS - $1 - 1) * 1000)) ]
}

has_failed_over() { [ "$(status_of mail lastFailover)" != None ]; }

mail_failover() {
  local delivered node
  step 'mail: a message is received, the node fails, the message is still there'
  ADDRESS=$(status_of mail address)
  play mail replicated --extra-vars '{mail_manifest: {spec: {policy: often}}}'
  expect 'mail for a user' queued send last smtp 25 eve@example.net ana@example.org
  expect 'the message' 'Subject: last' await_message "$MAIL_ANA" INBOX last
  delivered=$SECONDS
  wait_until 300 'the copy has the message' is_copied_since "$delivered" || die 'the grain mail was not copied'
  node=$(status_of mail node)
  lab kill "$node"
  wait_until 300 'the grain has failed over' has_failed_over || die "the grain mail has not left $node"
  wait_healthy mail
  expect 'the message after the failover' 'Subject: last' await_message "$MAIL_ANA" INBOX last
  mail_read
  expect 'submission after the failover' queued send after smtps 465 ana@example.org eve@example.net --user "$MAIL_ANA"
  expect 'the signature after the failover' 'dkim=pass' await_sink after
}
