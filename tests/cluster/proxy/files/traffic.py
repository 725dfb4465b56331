"""Sends requests to the shop until its input ends, and answers each input line with a report. usage: traffic.py ROOT ADDRESS..."""

import http.client
import os
import ssl
import sys
import threading
import time

HOST = "shop.example.com"
REQUESTS_PER_CONNECTION = 3

context = ssl.create_default_context(cafile=sys.argv[1])
progress = threading.Condition()
durations = {(address, method): [] for address in sys.argv[2:] for method in os.environ["METHODS"].split()}
failures = []


class Connection(http.client.HTTPConnection):
    def connect(self):
        super().connect()
        self.sock = context.wrap_socket(self.sock, server_hostname=HOST)


def send_request(connection, method):
    """Returns the reason of a failure, or None."""
    try:
        connection.request(method, "/slow", b"an order" if method == "POST" else None, {"Host": HOST})
        response = connection.getresponse()
        body = response.read()
        return None if response.status == 200 else f"{response.status} {body}"
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return repr(error)


def run_client(address, method):
    connection = Connection(address, 443, timeout=90)
    while True:
        for _ in range(REQUESTS_PER_CONNECTION):
            start = time.monotonic()
            failure = send_request(connection, method)
            duration = time.monotonic() - start
            with progress:
                durations[address, method].append(duration)
                if failure:
                    failures.append(f"{time.strftime('%T')} {method} through {address} after {duration:.1f} s: {failure}")
                progress.notify()
        connection.close()


for client in durations:
    threading.Thread(target=run_client, args=client, daemon=True).start()
for _ in sys.stdin:
    with progress:
        before = {client: len(finished) for client, finished in durations.items()}
        progress.wait_for(lambda: all(len(durations[client]) > count + REQUESTS_PER_CONNECTION for client, count in before.items()))
        finished = sum(durations.values(), [])
        print(f"{len(failures)} of {len(finished)} requests failed, the slowest took {max(finished):.1f} s", *failures[:10], sep="; ", flush=True)
        for results in [failures, *durations.values()]:
            results.clear()
os._exit(0)
