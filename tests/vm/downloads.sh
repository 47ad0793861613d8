# shellcheck shell=bash
# Replaces the internet for `hosts.sh`: one HTTPS server in the network of the machines has a release and images.

SERVER=10.77.0.254
# The host that nodes ask for the images of the default registry.
REGISTRY=$(sed -n 's|.*DEFAULT_REGISTRY => "https://\([^"]*\)".*|\1|p' "$ROOT/scrapd/host/image/src/registry.rs")

# make_release PACKAGES: signs the packages in a directory with a new key.
make_release() (
  # The path of the socket of gpg-agent must be short.
  GNUPGHOME=$(mktemp -d) && export GNUPGHOME
  trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
  gpg --quiet --batch --passphrase '' --quick-generate-key test@example.org ed25519 sign never
  "$ROOT/scrapd/package/release" test@example.org "$1" "$STAGE/www/scrap" >/dev/null
)

digest() { echo "sha256:$(sha256sum <"$1" | cut -d ' ' -f 1)"; }

# add_blob FILE DIRECTORY TYPE: copies a file to the blobs of a repository, and prints its descriptor.
add_blob() {
  install -D -m 644 "$1" "$2/blobs/$(digest "$1")"
  printf '{"mediaType": "application/vnd.oci.image.%s", "digest": "%s", "size": %s}' \
    "$3" "$(digest "$1")" "$(stat -c %s "$1")"
}

# make_image REPOSITORY TAG PORT DIRECTORY: writes an image of BusyBox that serves a directory. Like the image of nginx,
# it contains a page, starts as root, changes the owner of a directory, and continues as another user.
make_image() {
  local work=$STAGE/image repository=$STAGE/www/v2/$1 tool
  install -D /bin/busybox "$work/root/bin/busybox"
  for tool in sh cat chown httpd sync; do ln -s busybox "$work/root/bin/$tool"; done
  mkdir -p "$work/root"/{var/cache,"$4"} "$repository/manifests"
  echo 'page of the image' >"$work/root/$4/index.html"
  tar -cf "$work/layer" -C "$work/root" .
  cat >"$work/config" <<JSON
{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["$(digest "$work/layer")"]},
 "config": {"Env": ["PATH=/bin"], "Cmd": ["sh", "-c", "chown 101 /var/cache && exec httpd -f -u 101 -p $3 -h $4"]}}
JSON
  gzip "$work/layer"
  cat >"$repository/manifests/$2" <<JSON
{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
 "config": $(add_blob "$work/config" "$repository" config.v1+json),
 "layers": [$(add_blob "$work/layer.gz" "$repository" layer.v1.tar+gzip)]}
JSON
  cp "$repository/manifests/$2" "$repository/manifests/$(digest "$repository/manifests/$2")"
  rm -r "$work"
}

# publish LAYOUT [ARCH]: serves the images of an OCI layout. Images with one name and different architectures are merged.
publish() {
  local name entry repository index
  jq -c --arg arch "${2:-amd64}" '.manifests[] | .platform = {os: "linux", architecture: $arch}' "$1/index.json" |
    while read -r entry; do
      name=$(jq -r '.annotations."org.opencontainers.image.ref.name" | ltrimstr("library/")' <<<"$entry")
      repository=$STAGE/www/v2/library/${name%:*}
      index=$repository/manifests/${name#*:}
      mkdir -p "$repository/manifests"
      ln -sfn manifests "$repository/blobs"
      for name in "$1"/blobs/sha256/*; do ln -sf "$name" "$repository/blobs/sha256:${name##*/}"; done
      echo "$entry" >>"$index.entries"
      jq -s '{schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: .}' "$index.entries" >"$index"
      cp "$index" "$repository/manifests/$(digest "$index")"
    done
}

make_certificates() {
  local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 90)
  "${new[@]}" -subj /CN=first-steps -keyout "$STAGE/ca.key" -out "$STAGE/ca.crt" 2>/dev/null
  "${new[@]}" -subj /CN=server -keyout "$STAGE/server.key" -out "$STAGE/server.crt" \
    -CA "$STAGE/ca.crt" -CAkey "$STAGE/ca.key" -addext basicConstraints=CA:FALSE \
    -addext "subjectAltName=IP:$SERVER,DNS:$REGISTRY,DNS:*.home.test" 2>/dev/null
}

start_server() { in_background env -C "$STAGE" python3 "$VM_HOME/server.py" "$SERVER" 2>"$STAGE/server.log"; }

# use_server NODE: the machine trusts the server, and takes it for the registry. It has no DNS and no other source.
use_server() {
  run exec -i "$1" "cat >>/etc/ssl/certs/ca-certificates.crt &&
    echo '$SERVER $REGISTRY' >>/etc/hosts && : >/etc/resolv.conf &&
    rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*" <"$STAGE/ca.crt"
}
