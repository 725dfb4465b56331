"""The shop of docs/tutorial.md. A POST stores its body as an order, and each response lists all orders."""

from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

PASSWORD = Path("/run/secrets/db-password").read_text().strip()


def store_and_list(order=None):
    # Each request connects anew, so it reaches the current primary.
    connection = psycopg2.connect(host="db", user="postgres", password=PASSWORD, connect_timeout=5)
    with closing(connection), connection, connection.cursor() as cursor:
        cursor.execute("create table if not exists orders (text text primary key)")
        if order:
            # A client that gets no response may send its order again.
            cursor.execute("insert into orders values (%s) on conflict do nothing", [order])

        cursor.execute("select text from orders order by text")
        return "".join(f"{text}\n" for (text,) in cursor.fetchall())


class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        # The health check skips the database, so that a failover restarts no task of the shop.
        self.respond("ok\n" if self.path == "/health" else store_and_list())

    def do_POST(self):
        length = int(self.headers.get("Content-Length", 0))
        self.respond(store_and_list(self.rfile.read(length).decode()))

    def respond(self, text):
        body = text.encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8080), Shop).serve_forever()
