"""An HTTP client for tests, to which an error status is a response like any other."""

import ssl
from functools import lru_cache
from http.client import HTTPResponse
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
    """Send a request and read its response. Raises OSError or HTTPException if it is incomplete."""
    with send(request, tls, timeout_s=timeout_s) as response:
        return Response(response.status, response.read().decode())


def send(
    request: Request | str, tls: ssl.SSLContext | None = None, *, timeout_s: float = TIMEOUT_S
) -> HTTPResponse | HTTPError:
    """Send a request, without a proxy; return its response when the headers have arrived."""
    try:
        return _opener(tls).open(request, timeout=timeout_s)
    except HTTPError as error:
        return error


@lru_cache(maxsize=1)  # without `tls`, each new opener loads the system's CAs
def _opener(tls: ssl.SSLContext | None) -> OpenerDirector:
    return build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
