"""The client pod's server: it sends requests from inside the cluster, when it is asked to.

    /get/HOST/PATH   one request
    /connect/HOST    one connection, without a request
    /begin/HOST      a request for /slow, in the background
    /finish/HOST     returns its outcome
    /start/HOST/S    a stream of requests, one every S seconds
    /stop/HOST       ends the stream, and returns the outcomes of its requests

An outcome is the response's body, or starts with `failed: `.
"""

import json
import socket
import socketserver
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

PORT = 8080
TIMEOUT_S = 20
SLOW_TIMEOUT_S = 60
STREAM_REQUESTS_MIN = 40
"""So many requests are all but certain to reach each of three endpoints."""
THREADS_MAX = 1000

pool = ThreadPoolExecutor(THREADS_MAX)


def get(host: str, path: str = "") -> str:
    try:
        with socket.create_connection((host, PORT), TIMEOUT_S) as connection:
            connection.settimeout(SLOW_TIMEOUT_S if path == "slow" else TIMEOUT_S)
            connection.sendall(f"GET /{path} HTTP/1.0\r\n\r\n".encode())
            response = connection.makefile().read()
    except OSError as error:
        return f"failed: {error}"
    head, _, body = response.partition("\n\n")
    return body if " 200 " in head else f"failed: {body or 'no response'}"


def connect(host: str) -> str:
    try:
        socket.create_connection((host, PORT), TIMEOUT_S).close()
    except OSError as error:
        return f"failed: {error}"
    return "connected"


class Stream:
    """Sends requests at a fixed rate, however long each takes."""

    def __init__(self, host: str, interval_s: float) -> None:
        self._host = host
        self._interval_s = interval_s
        self._stopped = threading.Event()
        self._requests: list[Future[str]] = []
        self._sender = pool.submit(self._send)

    def _send(self) -> None:
        while not self._stopped.is_set() or len(self._requests) < STREAM_REQUESTS_MIN:
            self._requests.append(pool.submit(get, self._host))
            time.sleep(self._interval_s)

    def stop(self) -> list[str]:
        self._stopped.set()
        self._sender.result()
        return [request.result() for request in self._requests]


streams: dict[str, Stream] = {}
slow_requests: dict[str, Future[str]] = {}


def perform(words: list[str]) -> object:
    match words:
        case ["get", host, *path]:
            return get(host, "/".join(path))
        case ["connect", host]:
            return connect(host)
        case ["begin", host]:
            slow_requests[host] = pool.submit(get, host, "slow")
        case ["finish", host]:
            return slow_requests.pop(host).result()
        case ["start", host, interval_s]:
            streams[host] = Stream(host, float(interval_s))
        case ["stop", host]:
            return streams.pop(host).stop()
    return None


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        _, path, _ = self.rfile.readline().decode().split()
        while self.rfile.readline().strip():
            pass
        body = json.dumps(perform(path.split("/")[1:]))
        self.wfile.write(f"HTTP/1.0 200 OK\r\nConnection: close\r\n\r\n{body}".encode())


class Server(socketserver.ThreadingTCPServer):
    request_queue_size = 128


Server(("", PORT), Handler).serve_forever()
