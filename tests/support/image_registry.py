"""An image registry for tests, on a local port, with fault injection."""

import base64
import gzip
import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from threading import Event
from typing import NamedTuple
from urllib.parse import parse_qs

from .http_server import Handler, HttpServer
from .image_layers import Image, digest_of, index

TOKEN = "a-token"
SIGNED = "?signature=a%2Fb%2Bc%3d"
"""The query of a pre-signed URL, which is valid only if its encoding is preserved."""
PATH = re.compile(r"(?:/.+?)??/v2/(.+)/(manifests|blobs)/([^/?]+)(?:\?ns=.+)?")
"""As a mirror, the registry also serves below any prefix."""


class ReceivedRequest(NamedTuple):
    """A received request."""

    method: str
    path: str
    authorization: str


class ImageRegistry(HttpServer):
    """Runs as a context manager. Tests add images and configure faults through its attributes."""

    def __init__(self) -> None:
        super().__init__(_Handler)
        self.content: dict[str, bytes] = {}
        """Manifests and blobs by digest; tests may store wrong content under a digest."""
        self.tags: dict[str, str] = {}
        """Digests of manifests, by `repository:tag`."""
        self.logins: set[str] = set()
        """Accepted credentials, as `user:password` or a refresh token; empty allows anonymous
        pulls.
        """
        self.uses_token_auth = False
        """Whether pulls require a bearer token instead of basic authentication."""
        self.token_host = ""
        """The host of the token service, if it is another registry's."""
        self.token_padding = 0
        """Extra bytes in the response with a token."""
        self.blob_redirect_url = ""
        """The URL of another registry to which blob requests are redirected."""
        self.breaks_after = 0
        """The number of bytes after which each blob response is cut off; 0 disables the fault."""
        self.resumes: Event | None = None
        """If set, a blob response stalls at `breaks_after` bytes until this event is set."""
        self.rate_limited: Callable[[ReceivedRequest], bool] = lambda _request: False
        """Whether a request gets 429."""
        self.retry_after = ""
        self.error_for: Callable[[ReceivedRequest], int] = lambda _request: 0
        """The error status that a request gets; 0 for none."""
        self.redirects_manifests = False
        """Whether manifests are redirected like blobs."""
        self.requests: list[ReceivedRequest] = []

    @property
    def host(self) -> str:
        """The host and port, as used in image references."""
        return f"127.0.0.1:{self.port}"

    def add(self, name: str, image: Image | Mapping[str, Image]) -> str:
        """Add an image, or one per architecture; return its full reference."""
        images = {"": image} if isinstance(image, Image) else image
        for each in images.values():
            for data in (each.config, each.manifest, *each.blobs):
                self.content[digest_of(data)] = data
        top = image.manifest if isinstance(image, Image) else index(image)
        self.content[digest_of(top)] = top
        self.tags[name] = digest_of(top)
        return f"{self.host}/{name}"


class _Handler(Handler):
    owner: ImageRegistry
    protocol_version = "HTTP/1.1"
    default_request_version = "HTTP/1.0"  # containerd gives up TLS only if it gets a status line

    def do_GET(self) -> None:
        """Serve a token, manifest or blob."""
        request = ReceivedRequest(self.command, self.path, self.headers.get("Authorization", ""))
        self.owner.requests.append(request)
        if status := self.owner.error_for(request):
            self._send_error(status, "UNKNOWN", "out of order")
        elif self.path.startswith("/token?"):
            self._send_token(request)
        elif self.owner.rate_limited(request):
            self._send_error(429, "TOOMANYREQUESTS", "pull quota exceeded")
        elif not self._is_allowed(request):
            self._send_error(401, "UNAUTHORIZED", "authentication required")
        elif (match := PATH.fullmatch(self.path.removesuffix(SIGNED))) is None:
            self._send(200, b"{}")
        elif match[2] == "manifests" and not self.owner.redirects_manifests:
            digest = self.owner.tags.get(f"{match[1]}:{match[3]}", match[3])
            self._send_content(digest, "manifest unknown")
        elif self.owner.blob_redirect_url:
            self._send(307, b"", Location=f"{self.owner.blob_redirect_url}{self.path}{SIGNED}")
        else:
            self._send_content(match[3], "blob unknown")

    do_HEAD = do_GET

    def do_POST(self) -> None:
        """Issue an OAuth 2 access token for a password or a refresh token."""
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.owner.requests.append(ReceivedRequest(self.command, self.path, ""))
        fields = (
            ("username", "password") if form["grant_type"] == ["password"] else ("refresh_token",)
        )
        if ":".join(form[each][0] for each in fields) in self.owner.logins:
            self._send(200, json.dumps({"access_token": TOKEN}).encode())
        else:
            self._send_error(401, "UNAUTHORIZED", "incorrect username or password")

    def _is_allowed(self, request: ReceivedRequest) -> bool:
        if not self.owner.logins:
            return True
        if self.owner.uses_token_auth:
            return request.authorization == f"Bearer {TOKEN}"
        return self._login(request) in self.owner.logins

    def _login(self, request: ReceivedRequest) -> str:
        return base64.b64decode(request.authorization.removeprefix("Basic ")).decode()

    def _send_token(self, request: ReceivedRequest) -> None:
        if self._login(request) in self.owner.logins:
            # Like real token services: compressed if the client accepts it, and in several reads.
            body = json.dumps({"padding": " " * self.owner.token_padding, "token": TOKEN}).encode()
            if "gzip" in self.headers.get("Accept-Encoding", ""):
                self._send(200, gzip.compress(body), Content_Encoding="gzip")
            else:
                self._send(200, body)
        else:
            self._send_error(401, "UNAUTHORIZED", "incorrect username or password")

    def _send_content(self, digest: str, not_found_message: str) -> None:
        data = self.owner.content.get(digest)
        if data is None:
            self._send_error(404, "UNKNOWN", not_found_message)
            return
        headers = {"Docker-Content-Digest": digest}
        if b'"mediaType"' in data[:200]:
            headers["Content-Type"] = json.loads(data)["mediaType"]
        status = 200
        if byte_range := self.headers.get("Range"):
            data = data[int(byte_range.removeprefix("bytes=").rstrip("-")) :]
            status = 206
        self._send(status, data, **headers)

    def _send_error(self, status: int, code: str, message: str) -> None:
        headers = {}
        if status == 401:
            token_host = self.owner.token_host or self.owner.host
            realm = f'realm="http://{token_host}/token",service="test"'
            kind = f"Bearer {realm}" if self.owner.uses_token_auth else 'Basic realm="test"'
            headers["WWW-Authenticate"] = kind
        if status == 429 and self.owner.retry_after:
            headers["Retry-After"] = self.owner.retry_after
        body = {"errors": [{"code": code, "message": message}]}
        self._send(status, json.dumps(body).encode(), **headers)

    def _send(self, status: int, body: bytes, **headers: str) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "HEAD":
            return
        breaks = self.owner.breaks_after if "/blobs/" in self.path else 0
        if breaks and len(body) > breaks:
            self.wfile.write(body[:breaks])
            if self.owner.resumes is None:
                self.close_connection = True
            elif self.owner.resumes.wait(self.timeout):
                with suppress(ConnectionError):
                    self.wfile.write(body[breaks:])
        else:
            self.wfile.write(body)
