"""How the proxy subresource rewrites requests and responses."""

import pytest

from pybernetes.machinery.errors import BadRequest
from pybernetes.services.apiserver.core.streams import proxying
from pybernetes.services.apiserver.core.streams.proxying import ProxyName

PROXY_PATH = "/api/v1/namespaces/d/pods/web/proxy"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("web", ProxyName("web")),
        ("web:80", ProxyName("web", "", "80")),
        ("web:http-alt", ProxyName("web", "", "http-alt")),
        ("https:web:443", ProxyName("web", "https", "443")),
        ("http:web:", ProxyName("web", "http", "")),
        (":web:80", ProxyName("web", "", "80")),
    ],
)
def test_proxy_name_may_include_a_scheme_and_port(text: str, expected: ProxyName) -> None:
    assert proxying.parse_name(text, "pod") == expected


@pytest.mark.parametrize("text", ["", ":80", "ftp:web:21", "a:b:c:d"])
def test_malformed_proxy_name_is_rejected(text: str) -> None:
    with pytest.raises(BadRequest, match="invalid service request"):
        proxying.parse_name(text, "service")


@pytest.mark.parametrize("text", ["0", "65536", "-1", "http", "", "１"])
def test_invalid_port_is_rejected(text: str) -> None:
    with pytest.raises(BadRequest):
        proxying.parse_port(text)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (f"{PROXY_PATH}", (PROXY_PATH, "", "")),
        (f"{PROXY_PATH}/?a=/b", (PROXY_PATH, "/", "?a=/b")),
        (f"{PROXY_PATH}/a%2Fb/../c", (PROXY_PATH, "/a%2Fb/../c", "")),
        ("/api/v1/nodes/n:9/proxy/x?y", ("/api/v1/nodes/n:9/proxy", "/x", "?y")),
    ],
)
def test_backend_path_is_passed_on_unchanged(target: str, expected: tuple[str, ...]) -> None:
    assert proxying.split_target(target) == expected


def forwarded_headers(received: dict[str, str], *, is_upgrade: bool = False) -> dict[str, str]:
    fields = proxying.request_fields(
        received, peer="10.0.0.9", uri="/u", scheme="https", is_upgrade=is_upgrade
    )
    return {name.lower(): value for name, value in fields}


def test_credentials_and_hop_by_hop_headers_are_not_forwarded() -> None:
    headers = forwarded_headers(
        {
            "authorization": "Bearer x",
            "impersonate-user": "root",
            "x-remote-user": "root",
            "connection": "keep-alive, x-private",
            "keep-alive": "5",
            "te": "trailers",
            "x-private": "1",
            "x-mine": "2",
            "host": "api:6443",
        }
    )
    assert headers == {
        "x-mine": "2",
        "host": "api:6443",
        "connection": "close",
        "x-forwarded-for": "10.0.0.9",
        "x-forwarded-uri": "/u",
        "x-forwarded-host": "api:6443",
        "x-forwarded-proto": "https",
    }


def test_x_forwarded_for_is_appended_to() -> None:
    assert (
        forwarded_headers({"x-forwarded-for": "1.2.3.4"})["x-forwarded-for"] == "1.2.3.4, 10.0.0.9"
    )


def test_upgrade_headers_are_forwarded() -> None:
    headers = forwarded_headers({"connection": "upgrade", "upgrade": "websocket"}, is_upgrade=True)
    assert (headers["connection"], headers["upgrade"]) == ("Upgrade", "websocket")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("/there?a=1#b", f"{PROXY_PATH}/there?a=1#b"),
        ("http://10.0.0.2:80/there", f"{PROXY_PATH}/there"),
        ("http://elsewhere/there", "http://elsewhere/there"),
        ("beside", "beside"),
        (f"{PROXY_PATH}/already", f"{PROXY_PATH}/already"),
        ("http://[broken", "http://[broken"),
        (f"http://10.0.0.2{PROXY_PATH}/already", f"{PROXY_PATH}/already"),
        ("//10.0.0.2", f"{PROXY_PATH}/"),
        ("/a/../../b/.", f"{PROXY_PATH}/b/"),
        ("/..", f"{PROXY_PATH}/"),
        ("file:///there", "file:///there"),
    ],
)
def test_redirect_location_is_rewritten_to_the_proxy(value: str, expected: str) -> None:
    assert proxying.location(value, PROXY_PATH, ("10.0.0.2", "10.0.0.2:80")) == expected


def test_response_hop_by_hop_headers_are_dropped() -> None:
    received = [
        ("Keep-Alive", "timeout=5"),
        ("Set-Cookie", "a"),
        ("Set-Cookie", "b"),
    ]
    headers = proxying.response_fields(received, PROXY_PATH, ())
    assert headers == [("Set-Cookie", "a"), ("Set-Cookie", "b")]


def test_bearer_token_subprotocol_is_not_forwarded() -> None:
    token = "base64url.bearer.authorization.k8s.io.c2VjcmV0"
    headers = forwarded_headers({"sec-websocket-protocol": f"{token}, chat,v2"}, is_upgrade=True)
    assert headers["sec-websocket-protocol"] == "chat, v2"
    assert "sec-websocket-protocol" not in forwarded_headers({"sec-websocket-protocol": token})


def test_backend_cors_allow_origin_is_dropped() -> None:
    received = [("Access-Control-Allow-Origin", "*"), ("Access-Control-Max-Age", "5")]
    assert proxying.response_fields(received, PROXY_PATH, ()) == [("Access-Control-Max-Age", "5")]
