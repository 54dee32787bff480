"""A password-protected database that runs one SQL statement per request and returns its rows."""

import json
import os
import signal
import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    """One request, one transaction."""

    def do_POST(self) -> None:
        statement = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if self.headers["Authorization"] != os.environ["PASSWORD"]:
            self._respond(401, b"wrong password")
            return
        with database:
            rows = database.execute(statement).fetchall()
        self._respond(200, json.dumps(rows).encode())

    def _respond(self, code: int, body: bytes) -> None:
        self.send_response(code)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    database = sqlite3.connect("/data/database")
    HTTPServer(("", 8080), Handler).serve_forever()
