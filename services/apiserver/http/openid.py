"""OIDC discovery and JWKS endpoints, so that others can verify ServiceAccount tokens.

Differs: the JWKS URI defaults to the issuer's URL, not this server's address, which may be
reachable only from this machine.

Source: Kubernetes pkg/serviceaccount/openidmetadata.go.
"""

import orjson

from pybernetes.machinery.resource import Json

from ..auth.signing import Signer
from ..wire.messages import JSON_TYPE, Request, Response

CONFIGURATION = "/.well-known/openid-configuration"
KEYS = "/openid/v1/jwks"
_KEYS_TYPE = "application/jwk-set+json"
_CACHED = ("Cache-Control", "public, max-age=3600")


class OpenId:
    """Serves the issuer's discovery document and public keys."""

    def __init__(self, signer: Signer, issuer: str, keys_uri: str = "") -> None:
        """`keys_uri` overrides the JWKS URI derived from the issuer."""
        self._signer = signer
        self._issuer = issuer
        self._keys_uri = keys_uri or issuer.rstrip("/") + KEYS

    def respond(self, request: Request) -> Response | None:
        """Return the requested document, or None for any other path."""
        path = request.path.removesuffix("/")
        if path == CONFIGURATION:
            return Response(200, orjson.dumps(self._configuration()), JSON_TYPE, (_CACHED,))
        if path == KEYS:
            keys = orjson.dumps(self._signer.public_keys())
            return Response(200, keys, _KEYS_TYPE, (_CACHED,))
        return None

    def _configuration(self) -> Json:
        return {
            "issuer": self._issuer,
            "jwks_uri": self._keys_uri,
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": self._signer.algorithms(),
        }
