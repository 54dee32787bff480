"""An OpenID Connect (OIDC) issuer and a token review webhook on a local port."""

import json
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

from pybernetes.component.clock import SystemClock
from pybernetes.component.tls import TlsFiles

from .http_server import Handler, HttpServer

Json = dict[str, Any]


class IdentityProvider:
    """Issues tokens with arbitrary claims and responds to review requests."""

    def __init__(self) -> None:
        self.url = ""
        self.issuer = ""
        """The issuer name, if it differs from the URL."""
        self.review_statuses: dict[str, Json] = {}
        """The review status that the webhook returns, by token or user."""
        self.reviews: list[Json] = []
        """The review requests received."""
        self.sent: list[Json] = []
        """The bodies of all other POST requests."""
        self.directory = Path()
        """A directory for the configuration files of the server under test."""
        self.claims: dict[str, str] = {}
        """The JWT that `/claims` returns for an access token."""
        self.rotate()

    def rotate(self, name: str | None = None) -> None:
        """Replace the signing key and publish only the new one; "" gives it an empty key ID."""
        self._key = rsa.generate_private_key(65537, 2048)
        self._name = f"key-{id(self._key)}" if name is None else name

    def token(self, **claims: Any) -> str:
        """Return a token with these claims that is valid for a minute."""
        now_s = int(SystemClock().now().timestamp())
        payload = {"iss": self.issuer or self.url, "aud": "kubernetes", "exp": now_s + 60, **claims}
        return jwt.encode(payload, jwt.Key.load(self._key, "RS256"), headers={"kid": self._name})

    def handle_get(self, path: str) -> Json | None:
        """Return the response to a GET, or None for 404."""
        if path == "/.well-known/openid-configuration":
            return {"issuer": self.issuer or self.url, "jwks_uri": f"{self.url}/keys"}
        if path == "/keys":
            key = jwt.algorithms.RSAAlgorithm.to_jwk(self._key.public_key(), as_dict=True)
            return {"keys": [{**key, "kid": self._name, "use": "sig", "alg": "RS256"}]}
        return None

    def handle_post(self, path: str, body: Json) -> Json:
        """Record a POST and return its response."""
        if path != "/review":
            self.sent.append(body)
            return {}
        self.reviews.append(body)
        subject = body["spec"].get("token") or body["spec"].get("user", "")
        return {**body, "status": self.review_statuses.get(subject, {"authenticated": False})}


@contextmanager
def identity_provider(files: TlsFiles) -> Iterator[IdentityProvider]:
    """Run a provider with a certificate for 127.0.0.1."""
    provider = IdentityProvider()

    class ProviderHandler(Handler):
        def do_GET(self) -> None:
            bearer = self.headers.get("Authorization", "").removeprefix("Bearer ")
            is_claim = self.path == "/claims"
            self._reply(provider.claims.get(bearer) if is_claim else provider.handle_get(self.path))

        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self._reply(provider.handle_post(self.path, body))

        def _reply(self, found: Json | str | None) -> None:
            raw = (found if isinstance(found, str) else json.dumps(found)).encode()
            self.send_response(404 if found is None else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(raw)))
            self.end_headers()
            self.wfile.write(raw)

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    with HttpServer(ProviderHandler, tls) as server:
        provider.url = f"https://127.0.0.1:{server.port}"
        yield provider
