"""Runs Pebble behind a relay until the standard input closes. usage: pebble.py DIRECTORY ADDRESS PROGRAM

The relay holds new connections while Pebble's log contains the text of the file `hold`, and then creates the file `held`.
A test can therefore stop an order between two requests.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

os.chdir(sys.argv[1])
ADDRESS = sys.argv[2]
CONFIG = {
    "listenAddress": "127.0.0.1:14001",
    "managementListenAddress": f"{ADDRESS}:15000",
    "certificate": "server.pem",
    "privateKey": "server.key",
    "httpPort": 80,
    "tlsPort": 443,
    # Pebble 2.4 ignores profiles.
    "profiles": {"default": {"description": "ten minutes", "validityPeriod": 600}},
}
# Go's own resolver caches /etc/hosts.
SETTINGS = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0", "GODEBUG": "netdns=cgo"}


async def copy(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)


async def relay(client_reader, client_writer):
    while (text := Path("hold").read_text()) and text in Path("log").read_text():
        Path("held").write_text(text)
        await asyncio.sleep(0.05)
    reader, writer = await asyncio.open_connection("127.0.0.1", 14001)
    await asyncio.gather(copy(client_reader, writer), copy(reader, client_writer))


async def main():
    Path("hold").touch()
    Path("config.json").write_text(json.dumps({"pebble": CONFIG}))
    await asyncio.start_server(relay, ADDRESS, 14000)
    command = [sys.argv[3], "-config", "config.json"]
    with open("log", "w") as log, subprocess.Popen(command, env=os.environ | SETTINGS, stdout=log, stderr=log) as pebble:
        await asyncio.to_thread(sys.stdin.read)
        pebble.kill()


asyncio.run(main())
