"""Access control as in ingress-nginx: source ranges, basic auth and external auth."""

import base64
import binascii
from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final

from pybernetes.formats.http1 import Fields, HttpError

from . import variables
from .messages import Request, Response, value_of
from .model import Access, BasicAuth, ExternalAuth
from .variables import Routed

_NOT_FOR_AUTH: Final = (b"content-type", b"x-forwarded-method", b"x-forwarded-uri")
"""An auth server may trust the last two. With a gRPC content type, errors would have status 200."""


class Denied(HttpError):
    """A request that is refused, with the headers that tell the client how to authenticate."""

    def __init__(
        self, status: int, reason: str, headers: Iterable[tuple[bytes, bytes]] = ()
    ) -> None:
        super().__init__(status, reason)
        self.headers = [*headers]


def is_listed(access: Access, client_ip: str) -> bool:
    """Return whether a client is on the allow list. Raises Denied if a list excludes it."""
    address = ip_address(client_ip)
    is_allowed = any(address in each for each in access.allowed)
    if (access.allowed and not is_allowed) or any(address in each for each in access.denied):
        raise Denied(403, f"the address {client_ip} is not allowed")
    return is_allowed


def challenge(auth: BasicAuth) -> Denied:
    """Return the error that asks for a password."""
    header = (b"WWW-Authenticate", b'Basic realm="%b"' % auth.realm.encode())
    return Denied(401, "a user name and password are required", [header])


def credentials(auth: BasicAuth, request: Request) -> tuple[bytes, bytes]:
    """Return the password of a request, and the hash that it must have. Raises Denied."""
    scheme, _, encoded = (value_of(request.headers, b"authorization") or b"").partition(b" ")
    try:
        user, colon, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except binascii.Error:
        raise challenge(auth) from None
    if scheme.lower() != b"basic" or not colon or user not in auth.users:
        raise challenge(auth)
    return password, auth.users[user]


def without(headers: Fields, names: Iterable[bytes]) -> Fields:
    """Remove headers. As in CGI and WSGI, `-` and `_` are the same."""
    removed = {_canonical(each) for each in names}
    return [field for field in headers if _canonical(field[0]) not in removed]


def _canonical(name: bytes) -> bytes:
    return name.lower().replace(b"_", b"-")


def auth_request(auth: ExternalAuth, routed: Routed) -> Request:
    """Return the request that asks the auth server about a client's request. Raises HttpError."""
    added = {
        name.encode(): variables.expand(template, routed).encode("latin-1")
        for name, template in auth.request_headers
    }
    headers = without(routed.request.headers, (*added, *_NOT_FOR_AUTH))
    return Request(
        auth.method.encode(),
        variables.expand_url(auth.path, routed),
        variables.expand_url(auth.authority, routed),
        headers + [field for field in added.items() if field[1]],
        None,
    )


def identity(auth: ExternalAuth, response: Response, routed: Routed) -> Fields:
    """Return the auth server's headers for the backend. Raises HttpError unless it agrees."""
    if 200 <= response.status < 300:
        names = _copied(auth)
        return [field for field in response.headers if field[0].lower() in names and field[1]]
    if response.status == 403:
        raise Denied(403, "the auth server denies the request")
    if response.status != 401:
        raise HttpError(500, f"the request to auth-url got the status {response.status}")
    if auth.signin:
        location = variables.expand_url(auth.signin, routed)
        raise Denied(302, "authentication is required", [(b"Location", location)])
    challenges = (field for field in response.headers if field[0].lower() == b"www-authenticate")
    raise Denied(401, "authentication is required", challenges)


def backend_headers(access: Access, headers: Fields, granted: Fields) -> Fields:
    """Return a client's headers without its password, and without an identity that it claims."""
    removed = _copied(access.external) if access.external else []
    if access.basic is not None:
        removed = [*removed, b"authorization"]
    return without(headers, removed) + granted


def _copied(auth: ExternalAuth) -> list[bytes]:
    return [each.encode() for each in auth.response_headers]
