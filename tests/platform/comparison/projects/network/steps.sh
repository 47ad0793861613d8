# shellcheck shell=bash
tcp() { socat -u "TCP:$address:$1,connect-timeout=${2:-30}" - 2>/dev/null | grep .; }
# A datagram can be lost, so the client repeats it.
udp() { await eval "echo | socat -t 1 - UDP:$address:$1 2>/dev/null | grep ."; }

up
address=$(address)
inside proxy collect proxy web db vpn guest offline host
see 'ports TCP' tcp 8001
see 'ports UDP' udp 8001
can 'ports on 127.0.0.1 are reachable' tcp 8002 2
see 'ports of a shared network' tcp 8003
can 'network_mode host is reachable' tcp 8004

inside vpn spoil
restart vpn
inside vpn collect vpn-again

stop resolver
inside proxy see_stopped
start resolver
inside proxy see_started
