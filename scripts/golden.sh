#!/bin/sh
# Records the stored bytes of a release in tests/golden/VERSION, from a cluster of one manager and one worker.
# It also records a target of backups, and lists the formats of the release in tests/golden/formats.txt.
# usage: golden.sh VERSION
#
# Run it once per release, after `make build`. It needs jq, openssl and python3. SWARM_BIN_DIR selects another build directory.
set -eu
cd "$(dirname "$0")/.."
destination=tests/golden/${1:?usage: golden.sh VERSION}
if [ -e "$destination" ]; then
	echo "golden: $destination exists, and must never be regenerated" >&2
	exit 1
fi
[ "${SWARM_ISOLATED:-}" = yes ] || exec sh scripts/isolated.sh sh scripts/golden.sh "$@"

bin=$(realpath "${SWARM_BIN_DIR:-${CARGO_TARGET_DIR:-target}/debug}")
export SWARM_BIN_DIR="$bin"
scratch=$(mktemp -d)
hosts=
# `testbed run` then finds only these hosts.
export SWARM_BED_LABEL=golden
# `testbed down` would remove other testbeds too.
trap '[ ! "$hosts" ] || sh tests/testkit/src/scripts/sweep.sh "$hosts"; rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
"$bin/testbed" up 2 >"$scratch/hosts"
hosts=$(sed -n '1s/.* data in //p' "$scratch/hosts")
out=$scratch/out
mkdir -p "$out/api"

address() { awk -v host="$1" '$1 == host { print $2 }' "$scratch/hosts"; }
swarm() { DOCKER_HOST=unix://$hosts/h1/run/swarm.sock "$bin/swarm" "$@"; }
on_worker() { DOCKER_HOST=unix://$hosts/h2/run/swarm.sock "$@"; }
on_host() { "$bin/testbed" run "$@"; }
get() { curl --silent --fail --noproxy '*' --unix-socket "$hosts/h1/swarm/manager.sock" "http://manager/$1" | jq --sort-keys .; }
list_extensions() {
	for path in users stacks/shop stacks/shop/history stacks/shop/deployment stacks/shop/source secret-versions config-versions \
		services/web/history services/nightly/runs volume-uses volume-moves registries; do
		get "swarm/$path" | jq --arg path "/swarm/$path" '{($path): .}'
	done | jq --slurp add
}
list() {
	[ "$1" != extensions ] || { list_extensions; return; }
	[ "$1" != tasks ] || set -- "tasks?filters=$(jq -rn '{runtime: ["container", "attachment"]} | @uri')"
	get "$1"
}
create() { swarm service create --detach --no-resolve-image "$@"; }
create_on_manager() { create --constraint node.role==manager "$@"; }
deploy_shop() { echo "$1" >"$scratch/content" && swarm stack deploy --quiet --resolve-image never --compose-file "$scratch/shop.yml" shop; }
has_tasks() { get tasks | jq --exit-status "map(select(.Status.State == \"$2\")) | length == $1"; }
has_snapshot() { ls "$hosts/h1/swarm/manager/snapshots" | grep -v tmp; }
is_updated() { get services/web | jq --exit-status '.UpdateStatus.State == "completed"'; }
wait_until() {
	for _ in $(seq 180); do
		if "$@" >/dev/null; then return; fi
		sleep 1
	done
	echo "golden: timed out waiting for $*" >&2
	get tasks | jq --compact-output '.[].Status' >&2
	exit 1
}

base64url() { basenc --base64url --wrap 0 | tr -d =; }

# Serves the document and the key of a provider of OpenID Connect on the manager's host. Sets $issuer.
start_issuer() {
	issuer=https://$(address h1):8443
	site=$scratch/issuer
	mkdir -p "$site/.well-known"
	openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -addext "subjectAltName=IP:$(address h1)" \
		-addext basicConstraints=CA:FALSE -out "$site/cert.pem" -keyout "$site/key.pem" 2>/dev/null

	modulus=$(openssl rsa -in "$site/key.pem" -noout -modulus | cut -d = -f 2 | basenc --base16 --decode | base64url)
	jq -n --arg modulus "$modulus" '{keys: [{kty: "RSA", kid: "1", n: $modulus, e: "AQAB"}]}' >"$site/keys"
	jq -n --arg issuer "$issuer" '{issuer: $issuer, jwks_uri: "\($issuer)/keys"}' >"$site/.well-known/openid-configuration"

	on_host h1 env --chdir "$site" openssl s_server -quiet -WWW -accept 8443 -cert cert.pem -key key.pem </dev/null >/dev/null 2>&1 &
}

# usage: sign_token AUDIENCE. Prints the token of a CI job.
sign_token() {
	header=$(printf '{"alg":"RS256","kid":"1"}' | base64url)
	claims=$(jq -cjn --arg iss "$issuer" --arg aud "$1" \
		'(now | floor) as $now | {iss: $iss, aud: $aud, sub: "job", jti: "1", iat: $now, exp: ($now + 900), repository: "acme/shop"}' | base64url)
	signature=$(printf %s "$header.$claims" | openssl dgst -sha256 -sign "$site/key.pem" | base64url)
	echo "$header.$claims.$signature"
}

swarm init --advertise-addr "$(address h1)" --task-history-limit 3 --default-addr-pool 10.90.0.0/16 >/dev/null
on_worker "$bin/swarm" join --token "$(swarm join-token --quiet worker)" --advertise-addr "$(address h2)" "$(address h1):2377"
wait_until swarm node update --label-add zone=east h2
swarm network create --driver overlay --attachable --subnet 10.91.0.0/24 --gateway 10.91.0.1 --label tier=front front
echo password | swarm secret create --label owner=web password -
echo 'name={{.Service.Name}}' | swarm config create --label owner=web --template-driver golang settings -
echo obsolete | swarm config create obsolete -
create --name web --replicas 2 --label tier=front --container-label app=web --env COLOR=red --hostname 'web-{{.Task.Slot}}' \
	--network name=front,alias=www --publish 8080:80 --publish mode=host,target=53,protocol=udp --label swarm.ready.ignore-ports=all \
	--secret source=password,target=db,uid=1,gid=2,mode=0440 --config source=settings,target=/settings \
	--mount type=volume,source=data,target=/data,volume-label=kind=data --mount type=tmpfs,target=/cache,tmpfs-size=1m \
	--constraint node.labels.zone==east --placement-pref spread=node.labels.zone --replicas-max-per-node 4 \
	--restart-condition on-failure --restart-delay 2s --restart-max-attempts 3 --restart-window 1m --stop-grace-period 1s \
	--update-parallelism 2 --update-order start-first --update-monitor 1s --update-failure-action rollback \
	--update-max-failure-ratio 0.25 --rollback-parallelism 2 --rollback-delay 1s --rollback-monitor 2s swarm-test/sleep:latest
# No node matches this service, so its options need no support from the machine.
create --name pending --constraint node.labels.zone==none --endpoint-mode dnsrr --generic-resource gpu=1 \
	--limit-cpu 0.5 --limit-memory 64m --limit-pids 50 --reserve-cpu 0.1 --reserve-memory 16m --memory-swap 128m --memory-swappiness 10 \
	--cap-add NET_ADMIN --cap-drop MKNOD --sysctl net.core.somaxconn=256 --ulimit nofile=512:1024 --oom-score-adj 100 \
	--dns 192.0.2.53 --dns-search example.com --dns-option ndots:2 --host db:192.0.2.7 --user 1:2 --group 3 --workdir /srv \
	--health-cmd true --health-interval 5s --health-retries 2 --health-timeout 1s --health-start-period 3s \
	--mount type=bind,source=/srv,target=/srv,readonly,bind-propagation=rslave --log-driver json-file --log-opt max-size=1m \
	--init --tty --read-only --stop-signal SIGINT --entrypoint sleep swarm-test/busybox:latest 1000
create --name job --mode replicated-job --entrypoint true swarm-test/busybox:latest
wait_until has_tasks 2 running
wait_until has_tasks 1 complete

# The snapshot needs an object of each kind.
swarm update --api=on --proxy=on --host-access=on --encrypt=on
swarm user create ci --role deployer --stack shop --output "$scratch/ci.tar"
swarm stack grant shop --image swarm-test/sleep --host shop.localhost --port 8090-8099 --bind /srv/shop:ro
swarm stack quota shop --replicas 20 --memory 8G --default-memory 64M
swarm ui --user ci >/dev/null
# Nothing listens there, so the log of alerts gets a failure.
swarm alert add watcher http://127.0.0.1:9/ --heartbeat
swarm alert silence web --for 3d
echo password | swarm registry login --stack shop --username shop --password-stdin 127.0.0.1:9
CF_DNS_API_TOKEN=token swarm route zone set --provider cloudflare example.com
echo 'http: {middlewares: {small: {buffering: {maxRequestBodyBytes: 1000}}}, serversTransports: {named: {serverName: shop}}}' >"$scratch/dynamic.yml"
swarm route import --yes --force "$scratch/dynamic.yml" -- --entrypoints.public.address=:443 --entrypoints.public.http.tls
cat >"$scratch/shop.yml" <<'END'
services:
  migrate:
    image: swarm-test/sleep:latest
    deploy: {replicas: 0}
  app:
    image: swarm-test/sleep:latest
    depends_on: [migrate]
    secrets: [key]
    configs: [page]
    stop_grace_period: 1s
    deploy:
      labels: {swarm.route: "shop.localhost:80", swarm.ready.ignore-ports: "80", swarm.reload: CONT, swarm.api: viewer}
      placement: {constraints: [node.role == worker]}
      update_config: {monitor: 1s}
secrets:
  key: {file: ./content}
configs:
  page: {file: ./content}
END
deploy_shop first
deploy_shop second
create_on_manager --name db --sticky-volumes --mount source=rows,target=/rows swarm-test/sleep:latest
create --name shipper --sidecar-of db --sidecar-volumes ro swarm-test/sleep:latest
create_on_manager --name trial --update-monitor 1s swarm-test/sleep:latest
create --name scaled --constraint node.labels.zone==none --reserve-cpu 0.1 --autoscale min=1,max=3,cpu=70% --shm-size 1m swarm-test/sleep:latest
create_on_manager --name nightly --schedule '30 2 1 7 *' --timezone Europe/Berlin --entrypoint true swarm-test/busybox:latest
swarm service run nightly
swarm service suspend nightly
wait_until has_tasks 6 running
swarm service update --detach --no-resolve-image --canary 1 --canary-share 10 --env-add COLOR=green trial
wait_until has_tasks 7 running
on_worker docker run --rm --network none --volume archive:/archive --entrypoint touch swarm-test/busybox:latest /archive/file
swarm volume adopt archive h2
swarm volume move archive h1
on_worker docker tag swarm-test/sleep:latest golden:1

cat >"$scratch/photos.yml" <<'END'
services:
  db:
    image: swarm-test/sleep:latest
    restart: always
    stop_grace_period: 1s
    volumes: [albums:/albums, /cache]
volumes:
  albums:
END
swarm stack deploy --quiet --compose --resolve-image never --compose-file "$scratch/photos.yml" photos
wait_until has_tasks 8 running

# The login of a CI job leaves a provider, a user and a spent token.
start_issuer
wait_until swarm sso add forge "$issuer" --ca-file "$scratch/issuer/cert.pem"
swarm sso allow forge --claim repository=acme/shop --role deployer --stack shop
swarm sso ca >"$scratch/ca.pem"
api=https://$(address h1):2376
token=$(sign_token "$api")
on_host h1 env "DOCKER_CONFIG=$scratch/client" "SWARM_ID_TOKEN=$token" "$bin/swarm" login --ca-file "$scratch/ca.pem" "$api"

# A worker stores the task defaults only if they are set.
get swarm | jq '.Spec | .TaskDefaults.LogDriver = {Name: "json-file", Options: {"max-size": "1m"}}' |
	curl -fsS --unix-socket "$hosts/h1/run/swarm.sock" -H 'Content-Type: application/json' -d @- \
		"http://localhost/swarm/update?version=$(get swarm | jq .Version.Index)"

# The first backup is incomplete, because no label names the bind /srv.
swarm backup enable "file://$scratch/backups" --key-file "$scratch/backup.key" | grep 'are enabled'
swarm backup run --quiet state rows
swarm volume restore --as restored rows
swarm backup disable

# A restart moves the entries from the journal into the database. This PID namespace has only one manager.
manager=$(pidof swarm-manager)
kill "$manager"
wait_until test ! -e "/proc/$manager"
wait_until swarm node update --label-add zone=west h1

# Enabling autolock seals the data key and triggers a snapshot. The later changes are only in the log.
swarm update --autolock=true >/dev/null
swarm unlock-key --quiet >"$out/unlock-key"
wait_until has_snapshot
swarm join-token --rotate --quiet worker >/dev/null
wait_until swarm node update --label-add disk=ssd h1
swarm network create --driver overlay --internal --opt encrypted --ipv6 --subnet fd00:92::/64 --subnet 10.92.0.0/24 back
# An entry of this size goes to the value log.
seq 4000 | swarm secret create token -
echo welcome | swarm config create banner -
swarm config rm obsolete
swarm user create auditor --role viewer --stack shop --output "$scratch/auditor.tar"
deploy_shop third
# The entry with these tasks is compressed.
create --name many --replicas 150 --constraint node.labels.zone==none swarm-test/sleep:latest
wait_until has_tasks 152 pending
swarm service rm many
wait_until has_tasks 2 pending
create --name monitor --mode global --network front swarm-test/sleep:latest
create --name failing --restart-condition none --entrypoint false swarm-test/busybox:latest
swarm service update --detach --no-resolve-image --env-add COLOR=blue web
wait_until is_updated
wait_until has_tasks 1 failed
wait_until has_tasks 10 running
on_worker docker run --detach --name standalone --network front swarm-test/sleep:latest

# The daemons still run, so the archives hold what a crash would leave. The pause lets the worker flush its records.
record() {
	kinds='swarm nodes services tasks networks secrets configs extensions'
	for kind in $kinds; do list "$kind" >"$out/api/$kind.json"; done
	sleep 2
	tar -czSf "$out/manager.tar.gz" -C "$hosts/h1/swarm/manager" . || return
	(cd "$hosts/h2/swarm" && tar -czSf "$out/agent.tar.gz" -- *.json tunnel.key certificates worker) || return
	for kind in $kinds; do list "$kind" | cmp - "$out/api/$kind.json" || return; done
}
wait_until record
echo 'golden passphrase' >"$out/passphrase"
swarm backup --passphrase-file "$out/passphrase" "$out/backup"
date +%s >"$out/recorded-at"
chmod -R a+rX "$out"
chown -R --reference=tests "$out"
sh scripts/golden-repositories.sh "$1"
mv "$out" "$destination"
"$bin/xtask" list-formats >tests/golden/formats.txt
sed -i '/^#/!d' tests/golden/format-changes.txt
