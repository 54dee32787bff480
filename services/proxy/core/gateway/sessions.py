"""Canary selection and cookie affinity, as in ingress-nginx."""

import hashlib
import random
from collections.abc import Iterable
from email.utils import formatdate
from typing import Final

from pybernetes.formats import regexps
from pybernetes.primitives.memo import memoized

from ..table import Backend
from .messages import Origin, Request, value_of
from .model import Affinity, Canary
from .paths import PATH_BYTES_MAX

TOKEN_BYTES: Final = 16

_CHOICES: Final = {b"always": True, b"never": False}
"""The values of the canary header or cookie that decide whether a request goes to the canary."""


def cookie(request: Request, name: str) -> bytes | None:
    """Return the value of a request's first cookie with this name."""
    lines = (value for key, value in request.headers if key.lower() == b"cookie")
    pairs = (pair.strip().partition(b"=") for line in lines for pair in line.split(b";"))
    return next((value for key, _, value in pairs if key == name.encode()), None)


def selects_canary(canary: Canary, request: Request, rng: random.Random) -> bool:
    """Return whether a request goes to the canary: by its header, else its cookie, else weight."""
    value = value_of(request.headers, canary.header.encode()) if canary.header else None
    if value is not None:
        if canary.header_value:
            if value == canary.header_value.encode():
                return True
        elif canary.header_pattern:
            text = value[:PATH_BYTES_MAX].decode(errors="replace")
            if regexps.compile(canary.header_pattern).search(text):
                return True
        elif value in _CHOICES:
            return _CHOICES[value]
    if canary.cookie:
        cookie_value = cookie(request, canary.cookie) or b""
        if cookie_value in _CHOICES:
            return _CHOICES[cookie_value]
    return rng.random() < canary.share


def pinned_backend(
    affinity: Affinity, request: Request, backends: Iterable[Backend]
) -> Backend | None:
    """Return the endpoint that a request's affinity cookie names, if it is among `backends`."""
    if (value := cookie(request, affinity.name)) is None:
        return None
    return next((backend for backend in backends if _token(affinity.salt, backend) == value), None)


def set_cookie(
    affinity: Affinity, backend: Backend, origin: Origin, now_s: float
) -> tuple[bytes, bytes]:
    """Return the header that pins a client to an endpoint."""
    parts = [f"{affinity.name}={_token(affinity.salt, backend).decode()}", *affinity.attributes]
    if affinity.expires_s:
        parts.append(f"Expires={formatdate(now_s + affinity.expires_s, usegmt=True)}")
    is_tls = origin.server_name is not None
    if affinity.is_secure or is_tls:
        parts.append("Secure")
    return b"Set-Cookie", "; ".join([*parts, "HttpOnly"]).encode()


@memoized
def _token(salt: str, backend: Backend) -> bytes:
    """Return the cookie value for an endpoint, which does not reveal its address."""
    digest = hashlib.sha256(f"{salt} {backend.address}:{backend.port}".encode()).digest()
    return digest[:TOKEN_BYTES].hex().encode()
