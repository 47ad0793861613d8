# shellcheck shell=bash disable=SC2154 # `images/build` sets the variables

# edit_blob DIGEST SCRIPT: stores the result of `sed` as a new blob, and prints its digest and size as JSON members.
edit_blob() {
  local blobs=$work/layout/blobs/sha256 digest
  sed -E "$2" "$blobs/$1" >"$work/blob"
  digest=$(sha256sum "$work/blob" | cut -d ' ' -f 1)
  mv "$work/blob" "$blobs/$digest"
  printf '"digest":"sha256:%s","size":%s' "$digest" "$(stat -c %s "$blobs/$digest")"
}

# add_health_check NAME JSON: gives an image a HEALTHCHECK. `umoci` cannot, because only Docker's format has this key.
add_health_check() {
  local index=$work/layout/index.json manifest config edited
  manifest=$(sed -E "s|.*sha256:(\w+)[^}]*\"$1\".*|\1|" "$index")
  config=$(sed -E 's|.*"config":[^}]*sha256:(\w+).*|\1|' "$work/layout/blobs/sha256/$manifest")
  edited=$(edit_blob "$config" "s|\"config\":\{|&\"Healthcheck\":$2,|")
  edited=$(edit_blob "$manifest" "s|\"digest\":\"sha256:$config\",\"size\":[0-9]+|$edited|")
  sed -Ei "s|\"digest\":\"sha256:$manifest\",\"size\":[0-9]+|$edited|" "$index"
}

unpack mosquitto,mosquitto-clients,tini mosquitto 1883 /mosquitto/{config,data,log} /srv
add entrypoint /usr/bin/entrypoint
add mqtt /usr/bin/mqtt
add serve /usr/bin/serve
add book /srv/cgi-bin/book
mkdir -p "$root/run"
pack base --config.user ''
for version in 1 2 3; do
  derive base "library/mosquitto:2.0.$version" --config.entrypoint tini --config.entrypoint -- \
    --config.entrypoint entrypoint --config.cmd mosquitto --config.cmd -c \
    --config.cmd /mosquitto/config/mosquitto.conf --config.volume /mosquitto/data --config.volume /mosquitto/log \
    --config.exposedports 1883/tcp --config.env "VERSION=$version"
  add_health_check "library/mosquitto:2.0.$version" '{"Test":["CMD","mqtt","sub","-E","-t","health"]}'
  derive base "library/book:$version" --config.entrypoint tini --config.entrypoint -- --config.cmd serve \
    --config.user mosquitto --config.env "VERSION=$version"
done
