"""A webhook for tests: an in-process HTTPS server with scripted responses."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.tls import server_ssl_context

from .http_server import Handler, HttpServer

Responder = Callable[[str, dict[str, Any]], object]
"""Maps a path and a request body to a JSON or text response, optionally with a status code."""


class WebhookServer(HttpServer):
    """Runs as a context manager, and records all requests in `requests`."""

    def __init__(self, directory: Path, responder: Responder, *names: str) -> None:
        """Issue a certificate for 127.0.0.1 and `names`, stored in `directory`."""
        ca = make_ca(directory)
        names = ("127.0.0.1", *names)
        self.files = issue(ca, "webhook", (), names, directory, file_name="webhook")
        super().__init__(_Handler, server_ssl_context(self.files))
        self.requests: list[tuple[str, dict[str, Any]]] = []
        self.connections = 0
        self.answer = responder

    @property
    def url(self) -> str:
        """The base URL."""
        return f"https://127.0.0.1:{self.port}"


class _Handler(Handler):
    owner: WebhookServer
    protocol_version = "HTTP/1.1"

    def setup(self) -> None:
        """Count the connection."""
        super().setup()
        self.owner.connections += 1

    def do_POST(self) -> None:
        """Record the request and send the scripted response."""
        sent = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.owner.requests.append((self.path, sent))
        response = self.owner.answer(self.path, sent)
        status = 200
        if isinstance(response, tuple):
            status, response = response
        is_text = isinstance(response, str)
        body = (str(response) if is_text else json.dumps(response)).encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/plain" if is_text else "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
