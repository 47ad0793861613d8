# shellcheck shell=bash
# The part `tunnel` of `apps`: the WireGuard of the kernel. The third machine is the VPS, and the fourth one the witness
# that automatic failover needs. The host is the router with NAT, and the client in the internet.

# responds TITLE: waits until the application responds through the VPS, and sees the address of its client.
responds() {
  local end=$((SECONDS + 900))
  until [ "$(run host curl -s -m 20 --connect-timeout 3 --interface 8.8.8.8 http://8.8.8.9/cgi-bin/who)" = '[::ffff:8.8.8.8]' ]; do
    [ "$SECONDS" -lt "$end" ] || step 1 "tunnel: $1" <<<'scrapctl status; scrapctl info tunnel; false'
    sleep 1
  done
  printf 'ok %4s s  tunnel: %s\n' "$SECONDS" "$1"
}

start_vps() {
  step 3 'tunnel: the VPS starts with the printed file' <<'SH'
systemctl is-system-running --wait || true
ip address flush dev eth0
ip address add 8.8.8.9/24 dev eth0
ip route add default via 8.8.8.1
install -m 600 /host/scrap.conf /etc/wireguard/scrap.conf
systemctl enable wg-quick@scrap && systemctl restart wg-quick@scrap
SH
}

run host sh -ec 'ip address add 8.8.8.1/24 dev br0 && ip address add 8.8.8.8/24 dev br0
  sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.br0.send_redirects=0
  nft "table ip nat { chain out { type nat hook postrouting priority srcnat;
    ip saddr 10.77.0.0/24 ip daddr 8.8.8.9 snat to 8.8.8.1; }; }"'

step 1 'tunnel: a witness is invited' <<<'scrapctl --quiet node add node4 --role witness >/host/join'
step 4 'tunnel: the witness joins' <<'SH'
install_package
bash -ec "$(cat /host/join) --no-ask --timeout 300s"
start_node
SH

step 1 'tunnel: an application with a tunnel starts' <<'SH'
scrapctl apply -f - <<'YAML'
{apiVersion: scrap/v1, kind: Policy, metadata: {name: tunnel}, spec: {replicate: {copies: 1}, failover: {after: 0s}}}
YAML
scrapctl --timeout 25m apply -f - <<'YAML'
name: tunnel
x-scrap: {policy: tunnel, health: {grace: 20m}, tunnel: {endpoint: 8.8.8.9, ports: [80]}}
services:
  web:
    image: book:1
    stop_signal: SIGKILL
    ports: ['80:80']
    volumes: [data:/data]
    entrypoint: [sh, -c, 'mkdir -p /tmp/cgi-bin; printf "#!/bin/sh\necho; echo \$$REMOTE_ADDR" >/tmp/cgi-bin/who;
      chmod +x /tmp/cgi-bin/who; exec busybox httpd -fh /tmp']
volumes: {data: {}}
YAML
scrapctl network tunnel tunnel >/host/scrap.conf
SH
start_vps
responds 'it sees the address of its client'
step 1 'tunnel: it is open, and moves' <<'SH'
eventually prints '8.8.8.9:51820, open' scrapctl info tunnel
move_to node1
move_to node2
SH
responds 'it responds after a move'

step 1 'tunnel: it can fail over' <<<'eventually is_protected'
step 2 'tunnel: a node loses only its cluster' <<'SH'
nft 'table inet cut { chain in { type filter hook input priority filter; ip saddr { 10.77.0.1, 10.77.0.4 } drop; }; }'
SH
step 1 'tunnel: it fails over' <<<'eventually runs_on node1'
responds 'it responds after the failover'
step 2 'tunnel: the fenced node sends nothing to the VPS' <<'SH'
[ -d /sys/module/wireguard ]
fails_with '^0 packets captured' timeout 15 tcpdump -n -c 1 -i eth0 -Q out udp port 51820
nft delete table inet cut
SH
step 1 'tunnel: it moves back' <<'SH'
eventually move_to node2
eventually is_protected
SH
run kill 2
responds 'it responds after a power cut'
run start 2

run kill 3
run start 3
start_vps
responds 'it responds after a reboot of the VPS'

step 2 'tunnel: the clock of a node is set back' <<<'date --set "-10 minutes"'
step 1 'tunnel: the status names the clock' <<'SH'
eventually move_to node2
eventually prints 'the clock of node node2 is .* behind' sh -c 'scrapctl status || true'
SH
step 2 'tunnel: the clock is set' <<<'date --set "+10 minutes"'
step 3 'tunnel: WireGuard restarts' <<<'systemctl restart wg-quick@scrap'
responds 'it responds after following the hint'

step 1 'tunnel: it becomes lossless' <<'SH'
move_to node1
scrapctl apply -f - <<'YAML'
{apiVersion: scrap/v1, kind: Policy, metadata: {name: tunnel},
 spec: {replicate: {mode: sync, withoutCopy: wait, copies: 1}, failover: {after: 0s}}}
YAML
SH
responds 'it responds with a synchronous copy'
step 1 'tunnel: the copy is complete' <<<"eventually prints 'active;' scrapctl info tunnel"
run cut 2
step 1 'tunnel: it writes without its copy' <<'SH'
service=web fails_with 'not on its synchronous copy' within tunnel 'date >/data/now; sync /data/now'
SH
if run host curl -s -m 20 http://8.8.8.9/cgi-bin/who; then step 1 'tunnel: its responses wait for the copy' <<<false; fi
run join 2
responds 'its responses wait for the copy, and continue'
step 1 'tunnel: it is removed' <<<'scrapctl rm tunnel --purge --yes'
