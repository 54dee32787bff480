"""The catalogue's web server. Each response has the pod's name, unless its path says otherwise."""

import argparse
import os
import signal
import socket
import socketserver
import threading
import time
from functools import cache

PORT = 8080
SLOW_REQUEST_S = 15
SLOW_HEALTH_S = 2


def parse_flags() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    parser.add_argument("--address", default="", help="where to listen")
    parser.add_argument("--start-s", type=float, default=0, help="how long the start takes")
    parser.add_argument("--stop-s", type=float, default=0, help="how long the cleanup takes")
    parser.add_argument("--on-sigterm", choices=("exit", "drain", "nothing"), default="exit")
    parser.add_argument("--wait-for", help="a name that must resolve before the server starts")
    parser.add_argument("--resolve-once", action="store_true", help="never look up db again")
    return parser.parse_args()


FLAGS = parse_flags()
resolve = cache(socket.gethostbyname) if FLAGS.resolve_once else socket.gethostbyname
slow_request = threading.Lock()
"""Held while /slow is being served."""


def respond(path: str) -> str:
    """Return the body of the response. Raises OSError."""
    if path == "/slow":
        time.sleep(SLOW_REQUEST_S)
    elif path == "/is-busy":
        return str(slow_request.locked())
    elif path == "/slow-health":
        time.sleep(SLOW_HEALTH_S)
    elif path == "/db":
        socket.create_connection((resolve("db"), PORT), timeout=5).close()
    elif path == "/crash":
        os._exit(1)
    elif path.startswith("/read/"):
        with open(path.removeprefix("/read")) as file:
            return file.read()
    elif path.startswith("/write/"):
        os.makedirs(os.path.dirname(path.removeprefix("/write")), exist_ok=True)
        with open(path.removeprefix("/write"), "w") as file:
            file.write("saved")
    return socket.gethostname()


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        request_line = self.rfile.readline().decode()
        if not request_line:  # a port check
            return
        while self.rfile.readline().strip():
            pass
        _, path, _ = request_line.split()
        if path == "/slow":
            with slow_request:
                self.send_response(path)
        else:
            self.send_response(path)

    def send_response(self, path: str) -> None:
        try:
            response = f"HTTP/1.0 200 OK\r\n\r\n{respond(path)}"
        except OSError as error:
            response = f"HTTP/1.0 500 Error\r\n\r\n{error}"
        self.wfile.write(response.encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


def stop(*_: object) -> None:
    if FLAGS.on_sigterm == "drain":
        slow_request.acquire()
    time.sleep(FLAGS.stop_s)
    os._exit(0)


def wait_for_name(name: str) -> None:
    while True:
        try:
            socket.gethostbyname(name)
        except OSError:
            time.sleep(1)
        else:
            return


if FLAGS.on_sigterm != "nothing":
    signal.signal(signal.SIGTERM, stop)
if FLAGS.wait_for:
    wait_for_name(FLAGS.wait_for)
time.sleep(FLAGS.start_s)
Server((FLAGS.address, PORT), Handler).serve_forever()
