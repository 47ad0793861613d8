# shellcheck shell=bash
# Tests of the roles ingress_traefik, monitoring and ups.

# through_proxy HOST OPTION...: requests a page from Traefik on cleo.
through_proxy() { controller curl -sS -m 5 -H "Host: $1" "http://$LAN4.3/" "${@:2}"; }

node_of() { scrapctl -o json ls | jq -r --arg name "$1" '.[] | select(.metadata.name == $name).status.node'; }

# move GRAIN: moves a grain to another node.
move() { scrapctl --timeout 5m migrate "$1" --to "$([ "$(node_of "$1")" = ada ] && echo ben || echo ada)"; }

test_traefik() {
  local play=(site.yml --tags ingress) release=$LAB_HOME/$NAME/internet/traefik.tar.gz
  inventory proxies <<YAML
scrap_proxies:
  hosts: {cleo: {}}
  vars:
    ingress_traefik_url: http://$WAN4.8/traefik.tar.gz
    ingress_traefik_checksum: sha256:$(tar -c -C "${TRAEFIK%/*}" --transform 's/.*/traefik/' "${TRAEFIK##*/}" |
    gzip -1 | tee "$release" | sha256sum | cut -d ' ' -f 1)
    ingress_traefik_routes:
      - {host: hello.example.org, grain: hello}
      - {host: plain.example.org, grain: plain, port: 8000}
      - {host: tls.example.org, grain: plain, port: 8001, scheme: https}
YAML
  refuses 'the grain plain does not exist' traefik-without-grain "${play[@]}"
  scrapctl launch process plain --memory 128MiB -- sh -c 'echo plain >index.html
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=self-signed -keyout key.pem -out certificate.pem
    openssl s_server -quiet -www -accept 8001 -key key.pem -cert certificate.pem &
    exec python3 -m http.server 8000'
  converges traefik "${play[@]}"
  eventually 'the page of the container' 'Hello from hello' through_proxy hello.example.org
  eventually 'the page of the program' plain through_proxy plain.example.org
  eventually 'the status of a grain with TLS' 200 through_proxy tls.example.org -o /dev/null -w '%{http_code}'
  move hello
  eventually 'the page of the container after a move' 'Hello from hello' through_proxy hello.example.org

  # No authority answers on this port, so Traefik uses its own certificate.
  changes traefik-https "${play[@]}" -e "ingress_traefik_program=$TRAEFIK" -e ingress_traefik_acme_email=a@example.org \
    -e '{"ingress_traefik_config": {"certificatesResolvers": {"acme": {"acme": {"caServer": "https://127.0.0.1:1"}}}}}'
  eventually 'the page after the redirection to HTTPS' 'Hello from hello' controller curl -sSkL -m 5 \
    --connect-to "::$LAN4.3:" http://hello.example.org/
  scrapctl rm plain --yes
  rm "$WORK/inventory/proxies.yml"
}

# prometheus PATH FILTER: requests a path of the API of Prometheus, and filters the answer with jq.
prometheus() {
  on ada "python3 -c 'import urllib.request as r; print(r.urlopen(\"http://127.0.0.1:9090/api/v1/$1\").read().decode())'" |
    jq -r "$2"
}

targets_up() {
  prometheus targets '[.data.activeTargets[] | select(.health == "up").labels | .job + ":" + .instance] | sort | join(" ")'
}

test_monitoring() {
  local play=(cluster.yml --tags monitoring) all='node:ada node:ben node:cleo node:dora scrap:ada scrap:ben scrap:cleo'
  local rules=$PLAYBOOKS/collections/ansible_collections/scrap/cluster/roles/monitoring/files/scrap.rules.yml
  local metric metrics
  inventory prometheus <<<'scrap_prometheus: {hosts: {ada: {monitoring_interval: 3s}}}'
  converges monitoring "${play[@]}"
  eventually 'the list of targets that are up' "$all" targets_up
  eventually 'the health of the rules' ok prometheus rules '[.data.groups[].rules[].health] | unique | join(" ")'
  # The metrics of failovers exist only during and after one, those of backups only with a target, those of names
  # only with a proxy grain, and those of volumes, devices and synchronous grains only with one.
  mapfile -t metrics < <(grep -oE '\b(scrap|node)_[a-z_]+' "$rules" |
    grep -vE '^scrap_(failover|backup|restore_test|route|volume|grain_device|sync)' | sort -u)
  for metric in "${metrics[@]}"; do
    eventually "whether the metric $metric exists" true prometheus "query?query=$metric" '.data.result != []'
  done

  scrapctl token revoke prometheus-ada
  eventually 'the list of targets without a token' "${all%% scrap:*}" targets_up
  changes monitoring-new-token "${play[@]}" -l ada
  eventually 'the list of targets with the new token' "$all" targets_up
  rm "$WORK/inventory/prometheus.yml"
}

# ups_reports STATUS [SECONDS]: sets the state of the simulated UPS.
ups_reports() {
  on ada "printf 'ups.status: $1\nbattery.runtime: ${2:-1800}\n' >/srv/ups.new; mv /srv/ups.new /srv/ups.dev"
}

has_event() { if [[ $(scrapctl events) == *"$1"* ]]; then echo yes; else echo no; fi; }

nodes_on_battery() { scrapctl node ls | awk '/on-battery/ { print $1 }' | sort | xargs; }

test_ups() {
  local machine
  # The command records the time and the grains that still run. Then the machine ignores pings, as if it were off.
  for machine in "${MACHINES[@]}"; do
    on "$machine" 'rm -f /run/off; install /dev/stdin /usr/local/sbin/switch-off' <<'SH'
#!/bin/sh
echo "$(date +%s%N) $(pgrep -c scrap-keeper)" >/run/off
echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all
SH
  done
  ups_reports OL
  inventory ups <<YAML
scrap_ups:
  hosts: {ada: {}, ben: {}, cleo: {}, dora: {}}
  vars:
    ups_primary: ada
    ups_driver: dummy-ups
    ups_port: /srv/ups.dev
    ups_primary_password: s3cret-1
    ups_secondary_password: s3cret-2
    ups_poll_seconds: 1
    ups_shutdown_command: switch-off
YAML
  converges ups cluster.yml --tags ups
  on dora 'test ! -e /etc/nut/scrap.pass'

  ups_reports OB
  eventually 'the list of nodes on battery' 'ada ben cleo dora' nodes_on_battery
  ups_reports OB 1200
  eventually 'whether the new runtime is reported' yes has_event 'node ben is on battery, with 20'
  ups_reports OL
  eventually 'the list of nodes on battery' '' nodes_on_battery

  ups_reports 'OB LB'
  eventually 'the number of grains on ada at its shutdown' 0 on ada 'cut -d " " -f 2 /run/off'
  for machine in ben cleo; do
    expect "the number of grains on $machine at its shutdown" "$(on "$machine" 'cut -d " " -f 2 /run/off')" 0
  done
  expect 'the machine that shuts down last' "$(for machine in "${MACHINES[@]}"; do
    echo "$(on "$machine" 'cat /run/off') $machine"
  done | sort -n | tail -n 1 | cut -d ' ' -f 3)" ada
}
