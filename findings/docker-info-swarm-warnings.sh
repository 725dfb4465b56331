#!/bin/sh
# docker CLI 20.10.24 (Debian 12): `docker info` decodes `Swarm.Warnings` of GET /info and does not print it. It prints only the
# top-level `Warnings`, so a daemon has to put a warning about its swarm into both lists.
#
# Observed: `docker info` prints only "WARNING: of the engine". `--format '{{.Swarm.Warnings}}'` prints "[WARNING: of the swarm]".
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User="$(id -un)" download docker.io=20.10.24+dfsg1-1+deb12u1+b6
dpkg-deb --extract docker.io_*.deb .

python3 - <<'END'
import http.server, json, os, subprocess, threading

INFO = {"Warnings": ["WARNING: of the engine"], "Swarm": {"LocalNodeState": "active", "Warnings": ["WARNING: of the swarm"]}}

class Daemon(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Api-Version", "1.41")
        self.end_headers()
        self.wfile.write(json.dumps(INFO).encode())

    def do_HEAD(self):
        self.send_response(200)
        self.send_header("Api-Version", "1.41")
        self.end_headers()

    def log_message(self, *_):
        pass

server = http.server.HTTPServer(("127.0.0.1", 0), Daemon)
threading.Thread(target=server.serve_forever, daemon=True).start()

def info(*flags):
    command = ["usr/bin/docker", "--config", os.getcwd(), "--host", f"tcp://127.0.0.1:{server.server_port}", "info", *flags]
    return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)

printed = [line for line in info().splitlines() if "WARNING: of" in line]
decoded = info("--format", "{{.Swarm.Warnings}}").strip()
print(printed, decoded)
assert (printed, decoded) == (["WARNING: of the engine"], "[WARNING: of the swarm]")
END
