"""How the proxy subresource rewrites requests and responses."""

import pytest

from pybernetes.machinery.errors import BadRequest
from pybernetes.services.apiserver.core.streams import proxying
from pybernetes.services.apiserver.core.streams.proxying import Named

OURS = "/api/v1/namespaces/d/pods/web/proxy"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("web", Named("web")),
        ("web:80", Named("web", "", "80")),
        ("web:http-alt", Named("web", "", "http-alt")),
        ("https:web:443", Named("web", "https", "443")),
        ("http:web:", Named("web", "http", "")),
        (":web:80", Named("web", "", "80")),
    ],
)
def test_a_name_may_have_scheme_and_port(text: str, expected: Named) -> None:
    assert proxying.parse_name(text, "pod") == expected


@pytest.mark.parametrize("text", ["", ":80", "ftp:web:21", "a:b:c:d"])
def test_other_names_are_refused(text: str) -> None:
    with pytest.raises(BadRequest, match="invalid service request"):
        proxying.parse_name(text, "service")


@pytest.mark.parametrize("text", ["0", "65536", "-1", "http", "", "１"])
def test_a_port_is_a_number_of_one(text: str) -> None:
    with pytest.raises(BadRequest):
        proxying.parse_port(text)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (f"{OURS}", (OURS, "", "")),
        (f"{OURS}/?a=/b", (OURS, "/", "?a=/b")),
        (f"{OURS}/a%2Fb/../c", (OURS, "/a%2Fb/../c", "")),
        ("/api/v1/nodes/n:9/proxy/x?y", ("/api/v1/nodes/n:9/proxy", "/x", "?y")),
    ],
)
def test_the_path_behind_us_stays_as_it_came(target: str, expected: tuple[str, ...]) -> None:
    assert proxying.split_target(target) == expected


def sent(received: dict[str, str], *, is_upgrade: bool = False) -> dict[str, str]:
    fields = proxying.request_fields(
        received, peer="10.0.0.9", uri="/u", scheme="https", is_upgrade=is_upgrade
    )
    return {name.lower(): value for name, value in fields}


def test_credentials_and_what_is_between_neighbours_stay_with_us() -> None:
    found = sent(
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
    assert found == {
        "x-mine": "2",
        "host": "api:6443",
        "connection": "close",
        "x-forwarded-for": "10.0.0.9",
        "x-forwarded-uri": "/u",
        "x-forwarded-host": "api:6443",
        "x-forwarded-proto": "https",
    }


def test_who_asked_before_us_is_kept() -> None:
    assert sent({"x-forwarded-for": "1.2.3.4"})["x-forwarded-for"] == "1.2.3.4, 10.0.0.9"


def test_an_upgrade_goes_on_as_one() -> None:
    found = sent({"connection": "upgrade", "upgrade": "websocket"}, is_upgrade=True)
    assert (found["connection"], found["upgrade"]) == ("Upgrade", "websocket")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("/there?a=1#b", f"{OURS}/there?a=1#b"),
        ("http://10.0.0.2:80/there", f"{OURS}/there"),
        ("http://elsewhere/there", "http://elsewhere/there"),
        ("beside", "beside"),
        (f"{OURS}/already", f"{OURS}/already"),
        ("http://[broken", "http://[broken"),
        (f"http://10.0.0.2{OURS}/already", f"{OURS}/already"),
        ("//10.0.0.2", f"{OURS}/"),
        ("/a/../../b/.", f"{OURS}/b/"),
        ("/..", f"{OURS}/"),
        ("file:///there", "file:///there"),
    ],
)
def test_a_redirection_leads_through_us_again(value: str, expected: str) -> None:
    assert proxying.location(value, OURS, ("10.0.0.2", "10.0.0.2:80")) == expected


def test_the_framing_of_an_answer_is_ours() -> None:
    received = [
        ("Connection", "close, X-Hop"),
        ("X-Hop", "1"),
        ("Transfer-Encoding", "chunked"),
        ("Content-Length", "5"),
        ("Set-Cookie", "a"),
        ("Set-Cookie", "b"),
    ]
    found = proxying.answer_fields(received, OURS, ())
    assert found == [("Set-Cookie", "a"), ("Set-Cookie", "b")]


def test_a_browsers_token_is_not_for_who_is_behind_us() -> None:
    token = "base64url.bearer.authorization.k8s.io.c2VjcmV0"
    found = sent({"sec-websocket-protocol": f"{token}, chat,v2"}, is_upgrade=True)
    assert found["sec-websocket-protocol"] == "chat, v2"
    assert "sec-websocket-protocol" not in sent({"sec-websocket-protocol": token})


def test_no_program_behind_us_opens_the_api_to_other_pages() -> None:
    received = [("Access-Control-Allow-Origin", "*"), ("Access-Control-Max-Age", "5")]
    assert proxying.answer_fields(received, OURS, ()) == [("Access-Control-Max-Age", "5")]
