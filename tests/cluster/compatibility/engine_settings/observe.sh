# Starts one service of each kind on the manager behind DOCKER_HOST, and prints lines of `KIND: FACT`. usage: observe.sh KIND...
set -eu

flags_of() {
	case $1 in
	bridge) ;;
	overlay) echo --network office ;;
	named) echo --network office --hostname desk ;;
	published) echo --network office --publish 8080:8080 ;;
	overriding) echo --network office --dns 192.0.2.99 --dns-search own.test --dns-option timeout:1 --ulimit nofile=99 --log-driver local ;;
	esac
}

{
	docker network create --driver overlay office
	echo hidden | docker secret create key -
	docker config create probe.sh "$(dirname "$0")/probe.sh"
	for kind; do
		# shellcheck disable=SC2046 # One argument for each word.
		docker service create --detach --no-resolve-image --name "$kind" --constraint node.role==manager --restart-condition none \
			--user 1000 --secret source=key,uid=1000,gid=2000,mode=0400 --config probe.sh --mount "source=$kind,target=/data" \
			--host outer:host-gateway $(flags_of "$kind") swarm-test/sleep
	done
} >&2

for kind; do
	until state=$(docker service ps --no-trunc --format '{{.CurrentState}} {{.Error}}' "$kind" | grep -E '^(Running|Failed|Rejected)'); do
		sleep 0.2
	done
	echo "$kind: $state" >&2
done

for kind; do
	container=$(docker ps --quiet --filter "label=com.docker.swarm.service.name=$kind")
	facts=$(
		docker exec "$container" sh /probe.sh "$kind" "$(hostname -i)"
		echo "log: $(docker service logs --raw "$kind")"
		# Swarm limits a log that has no limit, on purpose.
		docker inspect --format 'log driver: {{.HostConfig.LogConfig}}' "$container" | sed 's/max-file:5 max-size:20m *//'
	)
	echo "$facts" | sed "s/^/$kind: /"
done
docker node inspect --format 'node: labels: {{range $key, $value := .Description.Engine.Labels}}{{$key}}={{$value}}{{end}}' self
docker service rm "$@" >&2
