"""Source ranges, passwords, auth servers and session cookies."""

from ipaddress import ip_network

import pytest

from pybernetes.formats.http1 import HttpError
from pybernetes.services.proxy.core.gateway import access, sessions
from pybernetes.services.proxy.core.gateway.messages import Origin, Request, Response
from pybernetes.services.proxy.core.gateway.model import Access, Affinity, BasicAuth, ExternalAuth
from pybernetes.services.proxy.core.gateway.variables import Routed
from pybernetes.services.proxy.core.table import Backend


def request(*headers):
    return Request(b"GET", b"/", b"shop", [*headers], None)


def verdict(status, signin=""):
    auth = ExternalAuth(target=None, authority="", path="", signin=signin, response_headers=("id",))
    response = Response(status, [(b"Id", b"anna"), (b"WWW-Authenticate", b"Bearer")])
    routed = Routed(request((b"x-next", b"cart")), Origin("10.0.0.1"), "/", "")
    try:
        return access.identity(auth, response, routed)
    except HttpError as error:
        return error.status, getattr(error, "headers", None)


def test_a_denied_range_overrides_an_allowed_one():
    lists = Access((ip_network("10.0.0.0/8"),), (ip_network("10.1.0.0/16"),))
    assert access.is_listed(lists, "10.0.0.1")
    for address in ("10.1.0.1", "192.0.2.1"):
        with pytest.raises(access.Denied, match=address):
            access.is_listed(lists, address)


@pytest.mark.parametrize("header", [b"", b"Basic !", b"Bearer YTpi", b"Basic eDpi"])
def test_only_a_known_user_is_asked_for_a_password(header):
    auth = BasicAuth("shop", {b"a": b"hash"})
    assert access.credentials(auth, request((b"authorization", b"Basic YTpi"))) == (b"b", b"hash")
    with pytest.raises(access.Denied, match="password"):
        access.credentials(auth, request((b"authorization", header)))


def test_the_status_of_the_auth_server_decides():
    assert verdict(200) == [(b"Id", b"anna")]
    assert [verdict(403), verdict(404)] == [(403, []), (500, None)]
    assert verdict(401) == (401, [(b"WWW-Authenticate", b"Bearer")])
    location = (b"Location", b"https://shop/cart")
    assert verdict(401, "https://$host/$http_x_next") == (302, [location])


@pytest.mark.parametrize("is_secure", [False, True])
def test_a_session_cookie_leads_back_to_its_backend(is_secure):
    affinity = Affinity(name="route", salt="s", expires_s=int(is_secure), is_secure=is_secure)
    backends = [Backend("10.0.0.1", 80), Backend("10.0.0.2", 80)]
    _, cookie = sessions.set_cookie(affinity, backends[1], Origin("192.0.2.1"), 0)
    assert (b"Secure" in cookie, b"Expires" in cookie) == (is_secure, is_secure)
    assert sessions.pinned_backend(affinity, request((b"Cookie", cookie)), backends) == backends[1]
    assert sessions.pinned_backend(affinity, request(), backends) is None
