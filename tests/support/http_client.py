"""An HTTP client for tests, to which an error status is a response like any other."""

import ssl
from functools import lru_cache
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, OpenerDirector, ProxyHandler, Request, build_opener

TIMEOUT_S = 60


class Response(NamedTuple):
    status: int
    text: str


def fetch(
    request: Request | str, tls: ssl.SSLContext | None = None, *, timeout_s: float = TIMEOUT_S
) -> Response:
    """Send a request, without a proxy. Raises OSError or HTTPException if no response arrives."""
    try:
        response = _opener(tls).open(request, timeout=timeout_s)
    except HTTPError as error:
        response = error
    with response:
        return Response(response.status, response.read().decode())


@lru_cache(maxsize=1)  # without `tls`, each new opener loads the system's CAs
def _opener(tls: ssl.SSLContext | None) -> OpenerDirector:
    return build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
