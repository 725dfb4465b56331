"""A certificate authority for tests that speaks cfssl's JSON over HTTPS and requires client certificates.

Arguments: a directory with ca.pem, ca.key, server.pem, server.key and clients.pem, an address and a port. Prints the profile
and the client of each request.
"""

import http.server
import json
import ssl
import subprocess
import sys
import tempfile

DIRECTORY, ADDRESS, PORT = sys.argv[1:]
NODE = """basicConstraints = critical,CA:FALSE
keyUsage = digitalSignature,keyEncipherment
extendedKeyUsage = serverAuth,clientAuth
"""
AUTHORITY = """basicConstraints = critical,CA:TRUE
keyUsage = keyCertSign,cRLSign
"""


def sign(request):
    """Returns the requested certificate as PEM."""
    parts = [part for name in request["subject"].get("names") or [] for part in (f"/O={name['O']}", f"/OU={name['OU']}")]
    subject = "".join(parts) + "/CN=" + request["subject"]["CN"]
    extensions = AUTHORITY if request.get("profile") == "CA" else NODE
    if request["hosts"]:
        extensions += "subjectAltName = " + ",".join(f"DNS:{name}" for name in request["hosts"]) + "\n"
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(extensions)
        file.flush()
        command = ["openssl", "x509", "-req", "-days", "90", "-subj", subject, "-extfile", file.name]
        command += ["-CA", f"{DIRECTORY}/ca.pem", "-CAkey", f"{DIRECTORY}/ca.key"]
        return subprocess.run(command, input=request["certificate_request"].encode(), capture_output=True, check=True).stdout.decode()


class Authority(http.server.BaseHTTPRequestHandler):
    """Handles `POST /api/v1/cfssl/sign`."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        client = dict(part[0] for part in self.connection.getpeercert()["subject"])
        print("signs", request.get("profile") or "node", "for", client["organizationalUnitName"], flush=True)
        response = {"success": True, "result": {"certificate": sign(request)}, "errors": [], "messages": []}
        body = json.dumps(response).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Suppresses the default request log."""


server = http.server.ThreadingHTTPServer((ADDRESS, int(PORT)), Authority)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(f"{DIRECTORY}/server.pem", f"{DIRECTORY}/server.key")
context.load_verify_locations(f"{DIRECTORY}/clients.pem")
context.verify_mode = ssl.CERT_REQUIRED
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
