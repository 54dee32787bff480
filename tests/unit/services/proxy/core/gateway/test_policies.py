"""CORS headers, the choice of a canary, and the addresses that external names may have."""

import random
from dataclasses import replace

import pytest

from pybernetes.formats.http1 import HttpError
from pybernetes.services.proxy.core.gateway import cors, sessions
from pybernetes.services.proxy.core.gateway.endpoints import external_backends
from pybernetes.services.proxy.core.gateway.messages import Request
from pybernetes.services.proxy.core.gateway.model import Canary, Cors, ExternalRef, Target

FILTER = Cors(
    origins=("https://a.org", "https://*.b.org"),
    methods="*",
    headers="*",
    exposed_headers="",
    allows_credentials=True,
    max_age_s=5,
)
NGINX = replace(FILTER, is_nginx=True)


def request(**headers: str) -> Request:
    fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    return Request(b"OPTIONS", b"/", b"shop", fields, None)


@pytest.mark.parametrize(
    ("policy", "origin", "expected"),
    [
        (NGINX, "https://a.org", b"https://a.org"),
        (NGINX, "https://x.b.org", b"https://x.b.org"),
        (NGINX, "https://x.y.b.org", None),
        (FILTER, "https://x.y.b.org", b"https://x.y.b.org"),
        (FILTER, "https://b.org", None),
        (FILTER, "https://a.org.c.org", None),
        (FILTER, "http://a.org", None),
        (replace(NGINX, origins=("*",)), "https://c.org", b"*"),
        (replace(FILTER, origins=("*",)), "https://c.org", b"https://c.org"),
    ],
)
def test_only_listed_origins_are_allowed(policy: Cors, origin: str, expected: bytes | None) -> None:
    headers = dict(cors.response_headers(policy, request(Origin=origin)))
    assert headers.get(b"Access-Control-Allow-Origin") == expected
    assert (b"Vary" in headers) == (expected != b"*")


def test_the_filter_echoes_what_a_preflight_requests() -> None:
    preflight = request(Origin="https://a.org", Access_Control_Request_Method="PUT")
    assert dict(cors.response_headers(FILTER, preflight)) == {
        b"Access-Control-Allow-Origin": b"https://a.org",
        b"Access-Control-Allow-Credentials": b"true",
        b"Access-Control-Allow-Methods": b"PUT",
        b"Access-Control-Max-Age": b"5",
        b"Vary": b"Origin",
    }
    assert cors.is_preflight(FILTER, preflight)
    assert not cors.is_preflight(FILTER, request(Origin="https://a.org"))


@pytest.mark.parametrize(
    ("fields", "headers", "expected"),
    [
        ({}, {}, False),
        ({"share": 1}, {"Trial": "other"}, True),
        ({}, {"Trial": "always", "Cookie": "trial=never"}, True),
        ({"share": 1}, {"Trial": "never", "Cookie": "trial=always"}, False),
        ({}, {"Cookie": "a=b; trial=always"}, True),
        ({"share": 1}, {"Cookie": "trial=never"}, False),
        ({"header_value": "on"}, {"Trial": "on"}, True),
        ({"header_value": "on"}, {"Trial": "always"}, False),
        ({"header_pattern": "b.t"}, {"Trial": "a-beta"}, True),
    ],
)
def test_canary_is_chosen_by_header_then_cookie_then_weight(
    fields: dict, headers: dict[str, str], expected: bool
) -> None:
    canary = Canary(target=Target(service=None), header="trial", cookie="trial", **fields)
    assert sessions.selects_canary(canary, request(**headers), random.Random(1)) is expected


@pytest.mark.parametrize("address", ["127.0.0.53", "0.0.0.0", "169.254.0.1", "224.0.0.1"])
def test_one_forbidden_address_refuses_an_external_name(address: str) -> None:
    name = ExternalRef("example.org", 80)
    assert external_backends(name, ["192.0.2.1"] * 2) == (("192.0.2.1", 80),)
    with pytest.raises(HttpError, match="loopback, link-local"):
        external_backends(name, ["192.0.2.1", address])
