"""Access control for an Ingress as in ingress-nginx: source ranges, basic auth and external auth.

These are the pure steps. `gateway/authentication.py` runs them, and talks to the auth server.
"""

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
"""The client's headers that the auth server does not get.

With a gRPC content type, an error would come back with status 200, which means "allowed". The other
two headers are dropped because the auth server may trust them, and a client could forge them.
"""


class Denied(HttpError):
    """A request that is refused, with the headers that tell the client how to authenticate."""

    def __init__(
        self, status: int, reason: str, headers: Iterable[tuple[bytes, bytes]] = ()
    ) -> None:
        super().__init__(status, reason)
        self.headers = [*headers]


def is_listed(access: Access, client_ip: str) -> bool:
    """Return whether a client is on the allow list; False means that there is no such list.

    Raises Denied if the client is on the deny list, or is missing from an existing allow list.
    """
    address = ip_address(client_ip)
    is_allowed = any(address in network for network in access.allowed)
    if (access.allowed and not is_allowed) or any(address in network for network in access.denied):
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
    removed = {_canonical_name(name) for name in names}
    return [(name, value) for name, value in headers if _canonical_name(name) not in removed]


def _canonical_name(name: bytes) -> bytes:
    return name.lower().replace(b"_", b"-")


def auth_request(auth: ExternalAuth, routed: Routed) -> Request:
    """Return the request that asks the auth server about a client's request. Raises HttpError.

    `routed` is the client's request after routing. It supplies the values of nginx variables, such
    as `$host`, in the configured URL and headers.
    """
    added = {
        name.encode(): variables.expand(template, routed).encode("latin-1")
        for name, template in auth.request_headers
    }
    headers = without(routed.request.headers, (*added, *_NOT_FOR_AUTH))
    return Request(
        method=auth.method.encode(),
        target=variables.expand_url(auth.path, routed),
        authority=variables.expand_url(auth.authority, routed),
        headers=headers + [(name, value) for name, value in added.items() if value],
        length=None,
    )


def identity(auth: ExternalAuth, response: Response, routed: Routed) -> Fields:
    """Return the headers of the auth server's response that identify the user to the backend.

    Raises HttpError unless the response allows access.
    """
    if 200 <= response.status < 300:
        names = _identity_header_names(auth)
        return [
            (name, value) for name, value in response.headers if name.lower() in names and value
        ]
    if response.status == 403:
        raise Denied(403, "the auth server denies the request")
    if response.status != 401:
        raise HttpError(500, f"the request to auth-url got the status {response.status}")
    if auth.signin:
        location = variables.expand_url(auth.signin, routed)
        raise Denied(302, "authentication is required", [(b"Location", location)])
    challenges = (
        (name, value) for name, value in response.headers if name.lower() == b"www-authenticate"
    )
    raise Denied(401, "authentication is required", challenges)


def backend_headers(access: Access, headers: Fields, identity_headers: Fields) -> Fields:
    """Return the headers for the backend, with the auth server's `identity_headers`.

    The client's password is removed, and so is any header by which it claims an identity itself.
    """
    removed = _identity_header_names(access.external) if access.external else []
    if access.basic is not None:
        removed = [*removed, b"authorization"]
    return without(headers, removed) + identity_headers


def _identity_header_names(auth: ExternalAuth) -> list[bytes]:
    return [name.encode() for name in auth.response_headers]
