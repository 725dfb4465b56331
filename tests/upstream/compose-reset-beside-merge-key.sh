#!/bin/sh
# In Compose 5.5.1, `ports: !reset []` keeps the ports that a YAML merge key inserts, although a plain `ports: []` removes them.
#
# Observed: only the service with `!reset` publishes the port. Needs micromamba.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/tools" -c conda-forge docker-compose=5.5.1 >/dev/null

cat >a.yml <<'END'
x-base: &base {image: x, ports: ["80:80"]}
services:
  plain: {<<: *base, ports: []}
  reset: {<<: *base, ports: !reset []}
END
for service in plain reset; do
	echo "$service: $(tools/bin/docker-compose -p a -f a.yml config $service | grep -c published)"
done >observed
diff - observed <<'END'
plain: 0
reset: 1
END
cat observed
