# shellcheck shell=bash
# Tests of the role blog. steps.sh describes the functions.

blog_pause_at() { echo python3-minimal half-configured; }

blog_use() {
  fetch_certificate blog
  blog_read
}

blog_read() {
  expect 'the front page' 'the front page' client curl -fsS "http://$ADDRESS/"
  expect 'a page over TLS' 'the first post' client curl -fsS --cacert blog-server.pem \
    "https://$ADDRESS/posts/first.html"
}

blog_change() {
  printf 'blog_certificate: |\n%s\nblog_private_key: |\n%s\n' \
    "$(sed 's/^/  /' "$WORK/blog.pem")" "$(sed 's/^/  /' "$WORK/relay.key")" >"$WORK/wrong-key.yml"
  play_rejected blog 'does not belong to the first certificate' @wrong-key.yml
  play blog changed --extra-vars "@$PARTS/changes.yml"
  expect 'the redirection to the own certificate' 'https://blog.example.org/' client curl -fsSL --cacert blog.pem \
    --connect-to "::$ADDRESS:" --write-out '%{url_effective}' http://blog.example.org/
}
