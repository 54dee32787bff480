"""An HTTP server for tests, in threads of this process."""

import ssl
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import TracebackType
from typing import Self


class HttpServer:
    """Serves on a local port as a context manager. Handlers access it as `owner`."""

    def __init__(self, handler: type[Handler], tls: ssl.SSLContext | None = None) -> None:
        bound_handler = type("Handler", (handler,), {"owner": self})
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), bound_handler)
        if tls is not None:
            self._server.socket = tls.wrap_socket(
                self._server.socket, server_side=True, do_handshake_on_connect=False
            )
        self._thread = Thread(target=self._server.serve_forever, args=(0.01,), daemon=True)

    @property
    def port(self) -> int:
        """The listen port."""
        return int(self._server.server_address[1])

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


class Handler(BaseHTTPRequestHandler):
    """A handler that does not log and ignores client disconnects and TLS failures."""

    timeout = 10

    def handle(self) -> None:
        """Serve a connection."""
        try:
            super().handle()
        except ssl.SSLError, ConnectionError:
            self.close_connection = True

    def log_message(self, format: str, *args: object) -> None:
        """Suppress request logging."""
