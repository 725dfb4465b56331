#!/bin/sh
# docker CLI 20.10.24 (Debian 12): a relative time of `docker events` is rounded down to a whole second, although an absolute time keeps
# its fraction. `--until 0s` therefore omits the events of the current second, even those from before the command started.
#
# Observed: `--until 0s` sends the digits of a whole second that is not in the future. `--until 2026-01-01T00:00:00.25Z` sends
# "1767225600.250000000".
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User="$(id -un)" download docker.io=20.10.24+dfsg1-1+deb12u1+b6
dpkg-deb --extract docker.io_*.deb .

python3 - <<'END'
import http.server, os, subprocess, threading, time, urllib.parse

sent = []

class Daemon(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        sent.extend(urllib.parse.parse_qs(urllib.parse.urlparse(self.path).query).get("until", []))
        self.send_response(200)
        self.send_header("Api-Version", "1.41")
        self.end_headers()

    do_HEAD = do_GET

    def log_message(self, *_):
        pass

server = http.server.HTTPServer(("127.0.0.1", 0), Daemon)
threading.Thread(target=server.serve_forever, daemon=True).start()

def until(value):
    host = f"tcp://127.0.0.1:{server.server_port}"
    subprocess.check_call(["usr/bin/docker", "--config", os.getcwd(), "--host", host, "events", "--until", value])
    return sent.pop()

before = time.time()
relative = until("0s")
after = time.time()
absolute = until("2026-01-01T00:00:00.25Z")
print(f"started at {before:.3f}, sent {relative}; absolute: {absolute}")
assert relative.isdigit() and int(before) <= int(relative) <= after
assert absolute == "1767225600.250000000"
END
