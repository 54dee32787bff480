"""The program of the pod with HTTP and gRPC probes. Its image has only the standard library."""

import os
import signal
import socketserver
import struct
from contextlib import suppress

PORT = 8081
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA = 0
HEADERS = 1
SETTINGS = 4
END_STREAM = ACK = 1
END_HEADERS = 4
STATUS_200 = b"\x88"
SERVING = b"\0\0\0\0\x02\x08\x01"
"""A length-prefixed grpc.health.v1.HealthCheckResponse."""


class Handler(socketserver.StreamRequestHandler):
    """Responds to any HTTP request with 200, and to any gRPC call with SERVING."""

    def handle(self) -> None:
        if self.rfile.read(len(PREFACE)) == PREFACE:
            with suppress(ConnectionError):  # a traceback for each probe would fill the log
                self._serve_grpc()
            return
        while self.rfile.readline().strip():
            pass
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")

    def _serve_grpc(self) -> None:
        self._send(SETTINGS, 0, 0)
        while header := self.rfile.read(9):
            kind, flags, stream = struct.unpack(">BBI", header[3:])
            self.rfile.read(int.from_bytes(header[:3]))
            if kind == SETTINGS and not flags & ACK:
                self._send(SETTINGS, ACK, 0)
            elif kind == DATA and flags & END_STREAM:
                content_type = _field(b"content-type", b"application/grpc")
                self._send(HEADERS, END_HEADERS, stream, STATUS_200 + content_type)
                self._send(DATA, 0, stream, SERVING)
                self._send(HEADERS, END_HEADERS | END_STREAM, stream, _field(b"grpc-status", b"0"))

    def _send(self, kind: int, flags: int, stream: int, data: bytes = b"") -> None:
        self.wfile.write(len(data).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + data)


def _field(name: bytes, value: bytes) -> bytes:
    """Return a literal HPACK field."""
    return b"\0%c%s%c%s" % (len(name), name, len(value), value)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    socketserver.ThreadingTCPServer((os.environ["POD_IP"], PORT), Handler).serve_forever()
