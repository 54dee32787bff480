"""An HTTP client for tests, to which an error status is a response like any other."""

import ssl
from functools import lru_cache
from http.client import HTTPResponse
from typing import Any, NamedTuple
from urllib.request import (
    BaseHandler,
    HTTPSHandler,
    OpenerDirector,
    ProxyHandler,
    Request,
    build_opener,
)

TIMEOUT_S = 60


class Response(NamedTuple):
    status: int
    text: str


def fetch(
    request: Request | str, tls: ssl.SSLContext | None = None, *, timeout_s: float = TIMEOUT_S
) -> Response:
    """Return the whole response to a request, or raise OSError or HTTPException."""
    with send(request, tls, timeout_s=timeout_s) as response:
        return Response(response.status, response.read().decode())


def send(
    request: Request | str, tls: ssl.SSLContext | None = None, *, timeout_s: float = TIMEOUT_S
) -> HTTPResponse:
    """Send a request, without a proxy, and wait for the headers. The caller closes the response."""
    response: HTTPResponse = _opener(tls).open(request, timeout=timeout_s)
    return response


class _ReturnErrors(BaseHandler):
    """Returns a response with an error status, for which urllib would raise HTTPError."""

    handler_order = BaseHandler.handler_order - 1  # before the handler that raises

    def http_error_default(
        self, _request: Request, response: HTTPResponse, *_: Any
    ) -> HTTPResponse:
        return response


@lru_cache(maxsize=1)  # without `tls`, each new opener loads the system's CAs
def _opener(tls: ssl.SSLContext | None) -> OpenerDirector:
    return build_opener(ProxyHandler({}), HTTPSHandler(context=tls), _ReturnErrors())
