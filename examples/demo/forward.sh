#!/bin/sh
# Connects its standard input and output to the proxy of a host that responds, as a load balancer does.
set -eu
. "$(dirname "$0")/lib.sh"

# The first leader is h1, so the connections to h3 survive its loss.
for host in $(connected_hosts | sort -r); do
	proxy=TCP:$(address_of "$host"):$port,connect-timeout=2
	on_switch socat -u /dev/null "$proxy" || continue
	# Option 6:18 is TCP_USER_TIMEOUT. With the keepalive it closes the connection three seconds after the host is cut off.
	on_switch socat STDIO "$proxy,nodelay,keepalive,keepidle=1,keepintvl=1,setsockopt-int=6:18:3000"
	exit
done
fail "no proxy responds"
