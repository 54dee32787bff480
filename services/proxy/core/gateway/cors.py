"""CORS headers, for ingress-nginx's annotations and for the filter of HTTPRoute."""

import re
from typing import Final

from pybernetes.formats.http1 import Fields

from .messages import Request, value_of
from .model import Cors

_LABEL: Final = re.compile(r"[a-z0-9-]+")
_LABELS: Final = re.compile(r"[a-z0-9.-]+")
_DEFAULT_PORT: Final = re.compile(r"^(http://.*):80$|^(https://.*):443$")


def canonical_origin(origin: str) -> str:
    """Return an origin as browsers send it: in lower case, and without a default port."""
    return _DEFAULT_PORT.sub(r"\1\2", origin.lower())


def is_preflight(cors: Cors, request: Request) -> bool:
    """Return whether a request is a CORS preflight, which the gateway answers itself."""
    if request.method != b"OPTIONS":
        return False
    if cors.is_nginx:
        return _allowed_origin(cors, request) is not None
    return all(
        value_of(request.headers, name) for name in (b"origin", b"access-control-request-method")
    )


def response_headers(cors: Cors, request: Request) -> Fields:
    """Return the headers for any response to a request."""
    origin = _allowed_origin(cors, request)
    vary = [] if origin == b"*" else [(b"Vary", b"Origin")]
    if origin is None:
        return vary

    def allowed_values(text: str, requested: bytes) -> bytes | None:
        # Browsers take `*` literally in a request with credentials, so echo what was requested.
        is_echoed = text == "*" and not cors.is_nginx
        return value_of(request.headers, requested) if is_echoed else text.encode()

    values = {
        b"Allow-Origin": origin,
        b"Allow-Credentials": b"true" if cors.allows_credentials else b"",
        b"Allow-Methods": allowed_values(cors.methods, b"access-control-request-method"),
        b"Allow-Headers": allowed_values(cors.headers, b"access-control-request-headers"),
        b"Expose-Headers": cors.exposed_headers.encode(),
        b"Max-Age": b"%d" % cors.max_age_s,
    }
    return [(b"Access-Control-" + name, value) for name, value in values.items() if value] + vary


def _allowed_origin(cors: Cors, request: Request) -> bytes | None:
    """Return the value for Access-Control-Allow-Origin; None if the origin is not allowed."""
    if cors.is_nginx and "*" in cors.origins:
        return b"*"  # echoing the origin would let any site send credentials
    if not (origin := value_of(request.headers, b"origin")):
        return None
    text = canonical_origin(origin.decode("latin-1"))
    # A `*` in a pattern stands for one DNS label in ingress-nginx, and for any number in HTTPRoute.
    wildcard = _LABEL if cors.is_nginx else _LABELS
    for pattern in cors.origins:
        if pattern in ("*", text):
            return origin
        prefix, star, suffix = pattern.partition("*")
        has_fixed_parts = star and text.startswith(prefix) and text.endswith(suffix)
        if has_fixed_parts and wildcard.fullmatch(text, len(prefix), len(text) - len(suffix)):
            return origin
    return None
