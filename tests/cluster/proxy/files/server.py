"""Serves HTTP/1.1 on port 8080. With ALL_PROTOCOLS it also serves WebSocket on 8081 and gRPC on 8082."""

import http.server
import os
import pathlib
import queue
import signal
import socket
import socketserver
import threading
import time
import zlib

MEBIBYTE = bytes(range(256)) * 4096
# A request for /release/NAME lets one response to /NAME finish.
releases = {"events": queue.Queue(), "image": queue.Queue()}


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # The head and a short body leave in one write, so a killed task sends no partial response.
    wbufsize = -1

    def do_GET(self):
        checksum = self.read_body()
        match self.path.split("/")[1:]:
            case ["slow"]:
                time.sleep(0.1)
                self.respond("done")
            case ["long"]:
                self.send_head(200, {"Content-Length": 2})
                self.wfile.write(b"a")
                self.wfile.flush()
                # Longer than the proxies and the managers wait, and shorter than the stop grace period.
                time.sleep(7)
                self.wfile.write(b"z")
            case ["upload"]:
                self.respond(str(checksum))
            case ["download", mebibytes]:
                self.send_head(200, {"Content-Length": int(mebibytes) * len(MEBIBYTE)})
                for _ in range(int(mebibytes)):
                    self.wfile.write(MEBIBYTE)
            case ["events"]:
                self.send_head(200, {"Content-Type": "text/event-stream", "Connection": "close"})
                self.wfile.write(b"data: first\n\n")
                self.wfile.flush()
                releases["events"].get()
                self.wfile.write(b"data: second\n\n")
            case ["image"]:
                releases["image"].get()
                self.respond("")
            case ["release", name]:
                releases[name].put(None)
                self.respond("")
            case ["page"]:
                self.respond(pathlib.Path(__file__).with_name("page.html").read_text(), headers={"Content-Type": "text/html"})
            case ["verify"] if self.headers["X-Token"] == "valid":
                self.respond("", headers={"X-User": "ada"})
            case ["verify"]:
                self.respond("sign in first", status=401)
            case _:
                self.respond(f"task {socket.gethostname()}\n{self.requestline}\n{self.headers}end")

    do_POST = do_PUT = do_GET

    def read_body(self):
        checksum = 0
        remaining = int(self.headers.get("Content-Length", 0))
        while chunk := self.rfile.read(min(remaining, len(MEBIBYTE))):
            checksum = zlib.crc32(chunk, checksum)
            remaining -= len(chunk)
        return checksum

    def respond(self, text, status=200, headers=None):
        self.send_head(status, {"Content-Length": len(text.encode()), **(headers or {})})
        self.wfile.write(text.encode())

    def send_head(self, status, headers):
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()


class Server(socketserver.ThreadingTCPServer):
    request_queue_size = 128


def start_grpc():
    import concurrent.futures
    import grpc

    def shout(requests, context):
        context.set_trailing_metadata([("farewell", "bye")])
        return (request.upper() for request in requests)

    def fail(_request, context):
        context.abort(grpc.StatusCode.NOT_FOUND, "no such article")

    methods = {"Shout": grpc.stream_stream_rpc_method_handler(shout), "Fail": grpc.unary_unary_rpc_method_handler(fail)}
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("test.Echo", methods)])
    server.add_insecure_port("0.0.0.0:8082")
    server.start()
    return server


def start_websocket():
    import asyncio
    import websockets

    async def shout(connection):
        async for message in connection:
            await connection.send(message.upper())

    async def listen():
        return await websockets.serve(shout, "0.0.0.0", 8081, subprotocols=["shout"])

    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(listen())
    threading.Thread(target=loop.run_forever).start()
    return server


# The server drops its open requests when it stops, so only the proxy's draining saves them.
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
other_servers = [start_grpc(), start_websocket()] if "ALL_PROTOCOLS" in os.environ else []
http_server = Server(("0.0.0.0", 8080), Handler)
pathlib.Path("/tmp/ready").touch()
http_server.serve_forever()
