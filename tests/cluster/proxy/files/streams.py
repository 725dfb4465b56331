"""Checks gRPC, WebSocket and large bodies through one proxy. usage: streams.py ROOT ADDRESS"""

import asyncio
import http.client
import pathlib
import queue
import socket
import ssl
import sys
import zlib

import grpc
import websockets

HOST = "app.example.com"
MEBIBYTE = bytes(range(256)) * 4096
BODY_MEBIBYTES = 128

root, address = sys.argv[1:]
context = ssl.create_default_context(cafile=root)


def expect_equal(actual, expected):
    assert actual == expected, f"expected {expected!r:.200}, not {actual!r:.200}"


def check_grpc():
    credentials = grpc.ssl_channel_credentials(pathlib.Path(root).read_bytes())
    with grpc.secure_channel(f"ipv4:{address}:443", credentials, [("grpc.ssl_target_name_override", HOST)]) as channel:
        requests = queue.Queue()
        call = channel.stream_stream("/test.Echo/Shout")(iter(requests.get, None))
        # Each response must arrive while the request is still open.
        for message in [b"one", MEBIBYTE, b"three"]:
            requests.put(message)
            expect_equal(next(call), message.upper())
        requests.put(None)
        expect_equal((list(call), call.code(), dict(call.trailing_metadata())), ([], grpc.StatusCode.OK, {"farewell": "bye"}))

        failed = channel.unary_unary("/test.Echo/Fail").future(b"")
        expect_equal((failed.code(), failed.details()), (grpc.StatusCode.NOT_FOUND, "no such article"))


async def check_websocket():
    options = {"host": address, "port": 443, "ssl": context, "server_hostname": HOST, "open_timeout": None, "close_timeout": 60}
    async with websockets.connect(f"wss://{HOST}/socket", subprotocols=["shout"], **options) as connection:
        expect_equal(connection.subprotocol, "shout")
        for message in ["text", MEBIBYTE[:500_000]]:
            await connection.send(message)
            expect_equal(await connection.recv(), message.upper())
        await (await connection.ping())
    expect_equal(connection.close_code, 1000)


def check_large_bodies():
    connection = http.client.HTTPConnection(HOST)
    connection.sock = context.wrap_socket(socket.create_connection((address, 443)), server_hostname=HOST)
    connection.request("GET", f"/download/{BODY_MEBIBYTES}")
    response = connection.getresponse()
    checksum = 0
    for _ in range(BODY_MEBIBYTES):
        expect_equal(response.read(len(MEBIBYTE)), MEBIBYTE)
        checksum = zlib.crc32(MEBIBYTE, checksum)
    connection.request("PUT", "/upload", [MEBIBYTE] * BODY_MEBIBYTES, {"Content-Length": BODY_MEBIBYTES * len(MEBIBYTE)})
    expect_equal(connection.getresponse().read().decode(), str(checksum))


check_grpc()
asyncio.run(check_websocket())
check_large_bodies()
