# Runs in a task, and prints what it sees, without the addresses that each cluster chooses itself. usage: probe.sh KIND HOST_ADDRESS
succeeds() { if "$@" >/dev/null 2>&1; then echo yes; else echo no; fi; }

# Unlike nslookup, this asks the C library, as an application does. Only the lookup matters, and not the reply.
resolves() { ping -c 1 -W 1 "$1" 2>&1 | grep -q "^PING $1 ("; }

echo "search: $(sed -n 's/^search //p' /etc/resolv.conf)"
echo "options: $(sed -n 's/^options //p' /etc/resolv.conf | tr ' ' '\n' | sort | xargs)"
for name in wiki.corp.example wiki overlay; do
	echo "resolves $name: $(succeeds resolves $name)" &
done
wait
echo "host-gateway: $(awk '$2 == "outer" { print $1 }' /etc/hosts)"

# The soft limit of this shell is not reliable; see tests/upstream/runc-exec-open-files.sh.
echo "open files: $(awk '/^Max open files/ { print $4, $5 }' /proc/1/limits)"
echo "shared memory: $(df /dev/shm | awk 'END { print $2 }')"
echo "own cgroup namespace: $(succeeds grep -qE '^(0:|[0-9]+:memory):/$' /proc/self/cgroup)"
grep -E '^(NoNewPrivs|Seccomp|CapBnd):' /proc/1/status

echo "users: $(xargs </proc/self/uid_map)"
stat -c 'owner of %n: %u:%g %a' /run/secrets/key /probe.sh /data
echo "secret: $(cat /run/secrets/key)"

device=$(ip route | awk '$1 == "default" { print $5 }')
echo "default routes: $(echo "$device" | wc -w)"
echo "route to the host: $(succeeds ip route get "$2")"
echo "lowest MTU: $(sort -n /sys/class/net/eth*/mtu | head -n 1)"
# A task with a published port leaves through the routing mesh here, and through docker_gwbridge in Docker's swarm.
[ "$1" = published ] || echo "MTU of the default route: $(cat "/sys/class/net/$device/mtu")"
