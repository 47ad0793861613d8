# shellcheck shell=bash
# Tests of the role caldav, which runs with its defaults first. steps.sh describes the functions.

caldav_pause_at() { echo python3-radicale half-installed; }

# dav USER:PASSWORD PATH OPTION...
dav() { client curl -fsS --cacert caldav-server.pem --user "$1" "https://$ADDRESS:5232/$2" "${@:3}"; }

caldav_use() {
  expect 'the printed URL' "URL: https://$ADDRESS:5232/" cat "$WORK/caldav-first.log"
  fetch_certificate caldav
  CALDAV_LOGIN=me:$(inside caldav cat /etc/scrap-service/passwords/me)
  ! grep -qF -- "${CALDAV_LOGIN#me:}" "$WORK"/caldav-*.log || die 'a log contains the generated password'
  dav "$CALDAV_LOGIN" me/calendar/ -X MKCALENDAR
  printf '%s\r\n' BEGIN:VCALENDAR VERSION:2.0 PRODID:test BEGIN:VEVENT UID:1 DTSTAMP:20300101T090000Z \
    DTSTART:20300102T090000Z SUMMARY:Dentist END:VEVENT END:VCALENDAR | dav "$CALDAV_LOGIN" me/calendar/1.ics \
    -X PUT --data-binary @-
  dav "$CALDAV_LOGIN" me/contacts/ -X MKCOL --data '<mkcol xmlns="DAV:"><set><prop><resourcetype><collection/>
    <addressbook xmlns="urn:ietf:params:xml:ns:carddav"/></resourcetype></prop></set></mkcol>'
  printf '%s\r\n' BEGIN:VCARD VERSION:3.0 UID:2 FN:Ben 'N:;Ben;;;' END:VCARD | dav "$CALDAV_LOGIN" me/contacts/2.vcf \
    -X PUT --data-binary @-
  caldav_read
  refused 'a wrong password' 401 dav me:wrong me/calendar/1.ics
}

caldav_read() {
  expect 'the event' SUMMARY:Dentist dav "$CALDAV_LOGIN" me/calendar/1.ics
  expect 'the contact' FN:Ben dav "$CALDAV_LOGIN" me/contacts/2.vcf
}

caldav_change() {
  play_rejected caldav 'the password of me is not one line' '{caldav_users: [{name: me, password: ""}]}'
  play caldav changed --extra-vars "@$PARTS/changes.yml"
  expect 'the new password' SUMMARY:Dentist dav me:s3cret-me me/calendar/1.ics
  refused 'the old password' 401 dav "$CALDAV_LOGIN" me/calendar/1.ics
  refused 'the calendar of another user' 403 dav ben:s3cret-ben me/calendar/1.ics
}
