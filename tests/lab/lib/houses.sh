# shellcheck shell=bash
# A lab with two houses: ada and dora are in house a, ben and emil in house b, and the witness cleo and the client are in
# the internet. Both houses have the same subnet, behind NAT. Only the router of house b forwards ports: those of the
# WireGuard network `vpn`, through which nodes and client communicate.

VPN4=10.98.0

# Prints the site of a machine: a, b or wan.
site_of() {
  case ${OUTSIDE-}:$1 in
    houses:ben | houses:emil | houses:router-b) echo b ;;
    houses:cleo | houses:client) echo wan ;;
    *) echo a ;;
  esac
}

# Prints the address at which the other machines reach a node.
node_address() {
  if [ "${OUTSIDE-}" = houses ]; then echo "$VPN4.$(node_number "$1")"; else echo "$LAN4.$(node_number "$1")"; fi
}

# Prints the last byte of the addresses of a member of the VPN, and the end of its UDP port.
vpn_number() { if [ "$1" = client ]; then echo "$CLIENT"; else node_number "$1"; fi; }
vpn_port() { echo $((51820 + $(vpn_number "$1") - 1)); }

# vpn_endpoint FROM TO: prints the address at which a member reaches another one, or nothing.
vpn_endpoint() {
  case $(site_of "$1"):$(site_of "$2") in
    *:wan) echo "$WAN4.$(wan_number "$(vpn_number "$2")")" ;;
    a:a | b:b) echo "$LAN4.$(vpn_number "$2")" ;;
    *:b) echo "$WAN4.2" ;;
  esac
}

# The lowest addresses in the internet belong to the routers.
wan_number() { echo $(($1 < 10 ? $1 + 10 : $1)); }

house_b_create() {
  local node
  add_switch br-b
  machine_up router-b
  plug router-b "$ROUTER" ''
  router_up router-b 2
  for node in ben emil; do
    in_network router-b nft "add chain ip nat ports { type nat hook prerouting priority dstnat; };
      add rule ip nat ports iifname wan0 udp dport $(vpn_port "$node") dnat to $LAN4.$(node_number "$node")"
  done
}

# Connects a machine to the VPN.
vpn_up() {
  local folder=$DIR/vpn other endpoint
  [ "${OUTSIDE-}:$BARE" = houses:no ] || return 0
  mkdir -p "$folder/$1"
  chmod 700 "$folder"
  for other in client "${NODES[@]}"; do [ -e "$folder/$other.key" ] || (umask 077 && wg genkey >"$folder/$other.key"); done
  {
    printf '[Interface]\nAddress = %s/24\nListenPort = %s\nPrivateKey = %s\n' \
      "$VPN4.$(vpn_number "$1")" "$(vpn_port "$1")" "$(cat "$folder/$1.key")"
    for other in client "${NODES[@]}"; do
      [ "$other" != "$1" ] || continue
      printf '[Peer]\nPublicKey = %s\nAllowedIPs = %s\n' "$(wg pubkey <"$folder/$other.key")" "$VPN4.$(vpn_number "$other")"
      endpoint=$(vpn_endpoint "$1" "$other")
      [ -z "$endpoint" ] || printf 'Endpoint = %s:%s\nPersistentKeepalive = 5\n' "$endpoint" "$(vpn_port "$other")"
    done
  } >"$folder/$1/vpn.conf"
  machine_run "$1" wg-quick up "$folder/$1/vpn.conf" >"$folder/$1/log" 2>&1 </dev/null ||
    die "cannot connect $1 to the VPN: $(tail -n 3 "$folder/$1/log")" 'run .ci/tools platform'
}
