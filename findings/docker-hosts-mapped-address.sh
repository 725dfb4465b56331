#!/bin/sh
# dockerd 28.5.2+dfsg4 (Debian sid): if a remote network driver chooses a container's IPv4 address, /etc/hosts gets it in the IPv4-mapped
# form. A lookup of the container's own name then returns an IPv6 address, and gethostbyname of musl fails.
#
# Observed: "::ffff:10.9.0.3 web". Needs root, the docker CLI, runc, iproute2, python3 and a static busybox.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
mkdir -p lists/partial image
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list
apt() {
	apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Dir::Etc::SourceList="$dir/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$dir/lists" -o Dir::Cache="$dir" -o Acquire::Languages=none "$@"
}
apt update
apt download 'docker.io=28.5.2+dfsg4-*' containerd/sid
for package in ./*.deb; do dpkg-deb --extract "$package" root; done
echo '{}' >image/file
cp "$(command -v busybox)" image

cat >driver.py <<'END'
import http.server, json, socketserver

RESPONSES = {
    "Activate": {"Implements": ["NetworkDriver"]},
    "GetCapabilities": {"Scope": "local"},
    "CreateEndpoint": {"Interface": {"Address": "10.9.0.3/24"}},
    "Join": {"InterfaceName": {"SrcName": "inner", "DstPrefix": "eth"}, "DisableGatewayService": True},
}

class Driver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps(RESPONSES.get(self.path.split(".")[-1], {})).encode()
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + body)

socketserver.UnixStreamServer("/run/docker/plugins/remote.sock", Driver).serve_forever()
END

PATH="$dir/root/usr/sbin:$dir/root/usr/bin:$PATH" DOCKER_HOST=unix:///run/docker.sock \
	unshare --mount --net --pid --fork --kill-child --mount-proc sh -eu >observed <<'END'
mount -t tmpfs run /run
mkdir -p /run/docker/plugins
ip link add outer type veth peer name inner
python3 driver.py &
dockerd --config-file image/file --data-root /run/data --storage-driver vfs --bridge none --iptables=false --ip6tables=false 2>log &
timeout 60 sh -c 'until docker version >/dev/null 2>&1 && [ -S /run/docker/plugins/remote.sock ]; do sleep 1; done'
docker network create --driver remote --ipam-driver null first >/dev/null
docker run --network first --hostname web "$(tar -cC image . | docker import -)" /busybox grep web /etc/hosts | tr '\t' ' '
END
echo '::ffff:10.9.0.3 web' | diff - observed
cat observed
