# shellcheck shell=bash
# The network of the lab: the machine `lan` is a switch that connects nodes, client and router. Behind the router are the
# machines `internet` and `vps`. There is no route to the network of the host.

# Last byte of the IPv4 addresses. Nodes have 1 to 5.
CLIENT=250 ROUTER=254

has_ipv6() { [ -d /proc/sys/net/ipv6 ]; }

# Prints the number of a node, which begins at 1.
node_number() {
  local number
  for number in "${!NODE_NAMES[@]}"; do
    [ "${NODE_NAMES[number]}" != "$1" ] || { echo $((number + 1)); return; }
  done
  return 1
}

network_create() {
  machine_up lan
  add_switch br0
  add_switch br-wan
  machine_up router
  plug router "$ROUTER" ''
  router_up router 1
  [ "${OUTSIDE-}" != houses ] || house_b_create
  machine_up client
  plug client "$CLIENT" fa
  vpn_up client
  machine_up internet
  plug_wan internet eth0 8
  [ -z "${OUTSIDE-}" ] || { machine_up vps && plug_wan vps eth0 9; }
  mkdir -p "$DIR/internet"
  echo 'the internet of the lab' >"$DIR/internet/index.html"
  (machine_exec internet setsid busybox httpd -f -p 80 -h "$DIR/internet") >"$DIR/internet.log" 2>&1 </dev/null &
}

add_switch() {
  in_network lan ip link add "$1" type bridge stp_state 0 forward_delay 0 mcast_snooping 0
  in_network lan sysctl -qw "net.ipv6.conf.$1.disable_ipv6=1" 2>/dev/null || true
  in_network lan ip link set "$1" up
}

# router_up MACHINE NUMBER: connects a router to the internet. With a VPS, it has NAT for IPv4.
router_up() {
  plug_wan "$1" wan0 "$2"
  in_network "$1" sysctl -qw net.ipv4.ip_forward=1
  ! has_ipv6 || in_network "$1" sysctl -qw net.ipv6.conf.all.forwarding=1
  [ -z "${OUTSIDE-}" ] || in_network "$1" nft 'add table ip nat;
    add chain ip nat sources { type nat hook postrouting priority srcnat; oifname wan0 masquerade random; }'
}

# plug_wan MACHINE INTERFACE NUMBER: connects a machine to the internet. Only without NAT does it reach the addresses
# behind the router.
plug_wan() {
  local port=$1
  [ "$2" = eth0 ] || port=$1-wan
  in_network lan ip link del "$port" 2>/dev/null || true
  in_network lan ip link add "$port" up master br-wan type veth peer name "$2" netns "$(machine_pid "$1")" \
    address "$(printf '02:5c:a9:00:08:%02x' "$3")"
  set_addresses "$1" "$2" "$WAN4.$3/24" "$WAN6:$3/64"
  [[ -n ${OUTSIDE-} || $2 != eth0 ]] || set_routes "$1" "$WAN4.1" "$WAN6:1"
}

# set_addresses MACHINE INTERFACE V4 V6: sets the addresses of an interface and enables it.
set_addresses() {
  in_network "$1" ip address add "$3" dev "$2"
  if has_ipv6; then
    in_network "$1" sysctl -qw "net.ipv6.conf.$2.accept_dad=0" "net.ipv6.conf.$2.accept_ra=0"
    in_network "$1" ip -6 address add "$4" dev "$2" nodad
  fi
  in_network "$1" ip link set "$2" up
}

# set_routes MACHINE V4 V6: sets the default routes.
set_routes() {
  in_network "$1" ip route replace default via "$2"
  ! has_ipv6 || in_network "$1" ip -6 route replace default via "$3"
}

# plug MACHINE NUMBER NUMBER6: connects a machine to the switch and sets its addresses.
plug() {
  local pid switch=br0 house=00
  case $(site_of "$1") in
    wan) plug_wan "$1" eth0 "$(wan_number "$2")" && return ;;
    b) switch=br-b house=01 ;;
  esac
  pid=$(machine_pid "$1")
  # After a machine was killed, the kernel removes its old interface with a delay.
  in_network lan ip link del "$1" 2>/dev/null || true
  # A fixed MAC address stays valid in the ARP caches of other machines after a restart, as with real hardware.
  in_network lan ip link add "$1" type veth peer name eth0 address "$(printf '02:5c:a9:00:%s:%02x' "$house" "$2")" netns "$pid"
  in_network lan ip link set "$1" master "$switch"
  in_network lan ip link set "$1" up
  set_addresses "$1" eth0 "$LAN4.$2/16" "$LAN6:${3:-fe}/64"
  [[ $1 == router* ]] || set_routes "$1" "$LAN4.$ROUTER" "$LAN6:fe"
}

# cable MACHINE up|down: enables or disables the port of the switch.
cable() { in_network lan ip link set "$1" "$2"; }

# Prints whether the cable of a machine is plugged in: `in`, `cut`, or `none` if there is no port.
cable_state() {
  local flags
  flags=$(in_network lan ip -o link show "$1" 2>/dev/null) || { echo none; return; }
  case $flags in *[\<,]UP[,\>]*) echo in ;; *) echo cut ;; esac
}

# fault_rule RULE...: adds an nftables rule to the switch. `fault_mend` removes the table with all of these rules.
fault_rule() {
  in_network lan nft add table bridge faults
  in_network lan nft add chain bridge faults forward '{ type filter hook forward priority 0; policy accept; }'
  in_network lan nft add rule bridge faults forward "$@"
}

# fault_oneway FROM TO: drops all frames in this direction.
fault_oneway() { fault_rule iifname "$1" oifname "$2" drop; }

# fault_lose MACHINE PERCENT: drops this share of the frames from and to a machine.
fault_lose() {
  local direction
  for direction in iifname oifname; do fault_rule "$direction" "$1" numgen random mod 100 '<' "$2" drop; done
}

# fault_slow MACHINE RATE: limits both directions. Frames that would wait longer than two seconds are dropped.
fault_slow() {
  in_network lan tc qdisc replace dev "$1" root tbf rate "$2" burst 16kbit latency 2s
  in_network "$1" tc qdisc replace dev eth0 root tbf rate "$2" burst 16kbit latency 2s
}

# Removes all faults that the other `fault_` functions have created.
fault_mend() {
  local machine
  ! in_network lan nft list table bridge faults >/dev/null 2>&1 || in_network lan nft delete table bridge faults
  for machine in client "${NODES[@]}"; do
    in_network lan tc qdisc del dev "$machine" root 2>/dev/null || true
    ! machine_pid "$machine" >/dev/null || in_network "$machine" tc qdisc del dev eth0 root 2>/dev/null || true
  done
}
