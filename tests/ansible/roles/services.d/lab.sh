# shellcheck shell=bash
# Sets up the lab for the tests of the roles. Its machine `internet` serves packages and names.

INTERNET=8.8.8.8
CACHE=${SCRAP_PACKAGE_CACHE:-/var/cache/scrap/packages}
# Clients and the mail sink. They are unpacked, not installed.
TOOLS=(go-sendxmpp taskwarrior python3-aiosmtpd python3-attr python3-public python3-dkim python3-dnspython dnsmasq-base)

lab() { "$ROOT/tests/lab/lab" --name "$NAME" "$@"; }

# client CMD...: runs a command on the client of the lab, or on MACHINE, in the working directory of the test.
client() {
  lab exec "${MACHINE:-client}" -- env -C "$WORK" "HOME=$WORK/home" LC_ALL=C.UTF-8 timeout "${LIMIT:-120}" "$@"
}

ctl() { client scrapctl --quiet "$@"; }

# inside GRAIN CMD...: runs a command in a grain.
inside() { ctl exec --no-tty --wait 60s "$1" -- "${@:2}"; }

# status_of GRAIN KEY: prints a field of the status of a grain.
status_of() {
  ctl -o json api get "/v1/grains/$1" |
    /usr/bin/python3 -c 'import json, sys; print(json.load(sys.stdin)["status"].get(sys.argv[1]))' "$2"
}

# Prints the Debian packages of all roles.
role_packages() {
  "$ANSIBLE/python" -c '
import sys, yaml
for path in sys.argv[1:]:
    print(*(name for key, names in yaml.safe_load(open(path)).items() if key.endswith("_packages") for name in names))
' "${@/%//vars/Debian.yml}"
}

# fill_cache TEMPLATE DIRECTORY PACKAGE...: downloads the packages with everything that the template lacks for them.
fill_cache() {
  local template=$1 new=$2.new
  rm -rf "$new"
  mkdir -p "$new"/{state/lists/partial,repository/partial,clients}
  tar -xOf "$template" ./var/lib/dpkg/status >"$new/state/status"
  tar -xOf "$template" ./etc/apt/sources.list >"$new/sources.list"
  # Only Debian 12 has taskd.
  [ "$SUITE" = bookworm ] || echo 'deb http://deb.debian.org/debian bookworm main' >>"$new/sources.list"
  local apt=(timeout 900 apt-get -qq -o "Dir::State=$new/state" -o "Dir::State::status=$new/state/status"
    -o "Dir::Cache=$new/state" -o "Dir::Cache::archives=$new/repository" -o "Dir::Etc::sourcelist=$new/sources.list"
    -o Dir::Etc::sourceparts=- -o APT::Sandbox::User=root)
  "${apt[@]}" update --error-on=any
  "${apt[@]}" install --download-only --no-install-recommends "${@:3}"
  (cd "$new/repository" && dpkg-scanpackages . >Packages)
  # The clients run with the libraries of this machine.
  (cd "$new/clients" && apt-get -qq -o APT::Sandbox::User=root download "${TOOLS[@]}" &&
    for file in *.deb; do dpkg-deb -x "$file" ../tools; done)
  rm -rf "$new/state" "$new/clients"
  mv "$new" "$2"
}

# Creates the working directory with the template, the tools and the keys of the clients.
prepare_files() {
  local template options=(--suite "$SUITE") packages
  ANSIBLE=${ANSIBLE:-$("$ROOT/tests/ansible/playbooks/run" venv)/bin}
  command -v gpg >/dev/null || die 'gpg is not installed' 'apt-get install gpg gpg-agent'
  command -v dpkg-scanpackages >/dev/null || die 'dpkg-scanpackages is not installed' 'apt-get install dpkg-dev'
  [ ! -e "$LAB_HOME/$NAME" ] || die "the lab '$NAME' exists" "remove it: tests/lab/lab --name $NAME down"
  rm -rf "$WORK"
  mkdir -p "$WORK"/{home,site/posts,files/etc/{apt/trusted.gpg.d,dpkg/dpkg.cfg.d},files/usr/sbin}
  [ "$INIT" = runit ] || options+=(--packages systemd)
  template=$("$ROOT/tests/lab/recipes/debian" "${options[@]}")
  read -rd '' -a packages < <(
    role_packages "${ALL_ROLES[@]/#/$ROOT/playbooks/collections/ansible_collections/scrap/cluster/roles/}"
    printf '\0'
  )
  local cache
  packages+=(unattended-upgrades lego procps)
  cache=$CACHE/$(echo "${packages[*]} ${TOOLS[*]}" | cat - "$template" | sha256sum | cut -c 1-16)
  [ -d "$cache" ] || fill_cache "$template" "$cache" python3 "${packages[@]}"
  ln -s "$cache/tools" "$cache/repository" "$WORK"

  create_archive "$WORK/files/etc/apt/trusted.gpg.d/lab.gpg"
  echo "nameserver $INTERNET" >"$WORK/files/etc/resolv.conf"
  echo 'status-logger=/usr/sbin/pause-dpkg' >"$WORK/files/etc/dpkg/dpkg.cfg.d/pause"
  install "$PARTS/pause-dpkg" "$WORK/files/usr/sbin"
  [ "$INIT" = runit ] || ln -s /lib/systemd/systemd "$WORK/files/usr/sbin/init"
  zstd -qd "$template" -o "$WORK/template.tar"
  (cd "$WORK/files" && find . ! -type d | tar -rf ../template.tar --owner=0 --group=0 -T -)

  ssh-keygen -q -t ed25519 -N '' -f "$WORK/ana"
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/ben"
  create_certificate blog blog.example.org
  create_certificate relay relay.example.net
  echo 'the first post' >"$WORK/site/posts/first.html"
  echo 'the front page' >"$WORK/site/index.html"
}

# create_certificate FILE NAME: creates FILE.key and FILE.pem.
create_certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$2" -addext "subjectAltName=DNS:$2" \
    -keyout "$WORK/$1.key" -out "$WORK/$1.pem" 2>"$WORK/openssl.log"
}

# serve NAME CMD...: starts a server on the machine `internet`. It ends with the lab.
serve() {
  lab exec internet -- env -C "$WORK" setsid --fork "${@:2}" >"$WORK/$1.log" 2>&1 </dev/null
}

start_lab() {
  local options=()
  [ "$MODE" != tunnel ] || options=(--outside vps)
  # On zfs-fuse, root in a container cannot change owners, which most of the packages do.
  lab up --datasets dir --runtime lxc --timing swift "${options[@]}"
  ln -s "$WORK"/archive/* "$LAB_HOME/$NAME/internet"
  if [ "$MODE" = ingress ]; then
    start_ingress
  else
    serve dns tools/usr/sbin/dnsmasq --keep-in-foreground --conf-file="$PARTS/dnsmasq.conf" --pid-file="$WORK/dns.pid"
  fi
  LIMIT=600 ctl template import debian template.tar
  rm "$WORK/template.tar"
  ctl apply -f "$PARTS/cluster.yaml"
}
