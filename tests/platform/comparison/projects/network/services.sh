# shellcheck shell=sh disable=SC2016 # `see` passes programs to awk
# The web server of the machine `internet` of the lab.
INTERNET=8.8.8.8

# serve NAME: starts the servers, and records the addresses of the service.
serve() {
  tool tcp &
  tool udp &
  await sh -c 'nc 127.0.0.1 80 </dev/null' >/dev/null 2>&1
  report "$1.addresses" addresses
}

addresses() { ip -4 -o address show scope global | awk '{ sub("/.*", "", $4); print $4 }'; }
await_servers() { collect proxy.addresses web.addresses db.addresses resolver.addresses vpn.addresses >/dev/null; }
# greeting HOST [SECONDS]: a request that should fail has a short time limit, which no load can turn into a success.
greeting() { timeout "${2:-60}" nc "$1" 80 </dev/null | grep .; }
server() { greeting "$@" | cut -d ' ' -f 1 | grep .; }
has_internet() { timeout "$1" wget -qO- "http://$INTERNET/"; }
# query NAME [SERVER]: prints the addresses that DNS returns, without `/etc/hosts`.
query() { nslookup -type=a -timeout=20 "$@" 2>/dev/null | awk '/^Name:/ { getline; print $2 }' | grep .; }
# Prints the services that have the addresses of a name in DNS.
owners() {
  for address in $(query "$@"); do grep -lxF "$address" /out/*.addresses; done | sed 's|/out/||; s|\..*||' | sort |
    grep . || echo none
}
has_name() { timeout 3 nslookup -type=a "$1" | grep ^Name: || grep -w "$1" /etc/hosts; }
interfaces() { ip -o link show up | awk -F '[:@ ]+' '{ print $2 }' | sort; }
name_servers() { awk '$1 == "nameserver" { print $2 }' /etc/resolv.conf | grep . || echo none; }

proxy() { serve proxy && await_servers && report proxy see_proxy && idle; }

see_proxy() {
  see 'networks interfaces' interfaces
  see 'networks name server' name_servers
  see 'networks service by name' server web
  can 'networks keep the address of the client' test "$(greeting web)" = "web-host $(addresses)"
  for name in web WEB web. proxy web-host site www.example.test pool network-web-1 web.network_front \
    network-web-1.network_front; do
    see "networks DNS for $name" owners "$name" 127.0.0.11 &
  done
  can 'networks DNS for an address' sh -c 'nslookup -timeout=20 172.29.7.53 127.0.0.11 | grep "name = .*resolver"' &
  see 'networks DNS name of an address' sh -c 'nslookup -timeout=20 172.29.7.53 127.0.0.11 | sed -n "s/.*name = //p"' &
  can 'networks DNS has no error for IPv6' nslookup -type=aaaa -timeout=20 web 127.0.0.11 &
  wait
  see 'networks.*.aliases' server site
  see 'networks.*.ipv4_address' cat /out/resolver.addresses
  see 'links' server linked
  can 'networks resolve a service of another network' has_name db
  can 'networks reach a service of another network' greeting "$(cat /out/db.addresses)" 2
  can 'networks reach the internet' has_internet 60
  see 'extra_hosts' awk '/extra.test/ { print $1 }' /etc/hosts
  see 'extra_hosts host-gateway' await sh -c 'nc gateway.test 8004 </dev/null'
  see 'hostname' hostname
  can 'hostname has the address of the service' test "$(hostname -i)" = "$(addresses)"
  see 'hostname localhost' awk '/[ \t]localhost/ { print $1 }' /etc/hosts
}

web() { serve web && await_servers && report web see_web && idle; }

see_web() {
  for name in db.storage database.storage; do see "networks DNS for $name" owners "$name" 127.0.0.11; done
  see 'networks interfaces with two networks' interfaces
  see 'networks reach both networks' echo "$(server proxy) $(server db)"
  see 'container_name' server database
  can 'networks reach the internet beside an internal one' has_internet 60
}

db() { serve db && await_servers && report db see_db && idle; }

see_db() {
  see 'networks internal reach a member' server web
  can 'networks internal resolve an alias of another network' has_name site
  can 'networks internal reach another network' greeting "$(cat /out/proxy.addresses)" 2
  can 'networks internal reach the internet' has_internet 2
  can 'networks internal have a default route' sh -c 'ip route | grep ^default'
}

resolver() {
  tool dns &
  serve resolver && idle
}

vpn() {
  serve vpn && await_servers
  if [ -e /out/vpn ]; then report vpn-again see_vpn_again; else report vpn see_vpn; fi
  idle
}

see_vpn() {
  see 'dns name server' name_servers
  see 'dns resolves other names' query outside.test
  see 'dns keeps the names of services' owners web
  echo '# of the VPN' | tee -a /etc/resolv.conf >>/etc/hosts
}

see_stopped() {
  can 'networks DNS for a stopped service' has_name resolver
  can 'stop of one service closes its port' greeting 172.29.7.53 2
  see 'stop of one service keeps the others' server web
}

see_started() { see 'start of one service' await server resolver; }

spoil() { ip address add 192.0.2.1/32 dev lo && ip route del default; }

see_vpn_again() {
  can 'restart keeps an added address' sh -c 'ip address | grep 192.0.2.1'
  can 'restart restores the default route' has_internet 60
}

guest() {
  nc -ll -p 81 -e echo guest &
  await test -e /out/vpn && report guest see_guest && idle
}

see_guest() {
  see 'network_mode service host name' cat /etc/hostname /proc/sys/kernel/hostname
  see 'network_mode service loopback' server 127.0.0.1
  see 'network_mode service reaches others' server web
  can 'network_mode service shares resolv.conf' grep 'of the VPN' /etc/resolv.conf
  can 'network_mode service shares hosts' grep 'of the VPN' /etc/hosts
}

offline() { await_servers && report offline see_offline && idle; }

see_offline() {
  see 'network_mode none interfaces' interfaces
  can 'network_mode none resolves a service' has_name web
}

host() {
  nc -ll -p 8004 -e echo host &
  await_servers && report host see_host && idle
}

see_host() {
  see 'network_mode host reaches a port on 127.0.0.1' sh -c 'nc 127.0.0.1 8002 </dev/null | cut -d " " -f 1'
  can 'network_mode host reaches the internet' has_internet 60
}
