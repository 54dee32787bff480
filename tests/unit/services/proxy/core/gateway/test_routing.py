"""The gateway's decisions for one request: rule, path, redirect, headers and target."""

import random
from collections import Counter
from typing import Any

import pytest

from pybernetes.formats import regexps
from pybernetes.formats.http1 import HttpError
from pybernetes.services.proxy.core.gateway import filters
from pybernetes.services.proxy.core.gateway.messages import Origin, Request, trailers_of
from pybernetes.services.proxy.core.gateway.model import (
    HeaderChanges,
    Listener,
    Match,
    PathChange,
    Port,
    Redirect,
    Rule,
    Target,
    ValueMatch,
    VirtualHost,
)
from pybernetes.services.proxy.core.gateway.routing import Router

PLAIN = Origin("10.0.0.1")
SECURE = Origin("10.0.0.1", "shop")


def router(*hosts: VirtualHost) -> Router:
    return Router(Port(owner="", number=80, addresses=(), listeners=(Listener(hosts=hosts),)))


def rules(**matches: Match) -> Router:
    route_rules = tuple(
        Rule(owner=name, match=match, status=403 * (name == "closed"))
        for name, match in matches.items()
    )
    return router(VirtualHost(hostname="", rules=route_rules))


def request(target: str = "/", host: str = "shop", method: str = "GET", **headers: str) -> Request:
    fields = [(name.encode(), value.encode()) for name, value in headers.items()]
    return Request(method.encode(), target.encode(), host.encode(), fields, None)


def owner(table: Router, *arguments: str, **options: str) -> str | int:
    try:
        return table.route(request(*arguments, **options), None)[0].owner
    except HttpError as error:
        return error.status


def test_the_most_specific_host_with_a_matching_rule_wins() -> None:
    def host(name: str, path: str = "/", **fields: Any) -> VirtualHost:
        only = Rule(owner=name or "any", match=Match(path=path))
        return VirtualHost(hostname=name, rules=(only,), **fields)

    table = router(
        host(""), host("*.org"), host("*.a.org", is_one_label=True), host("x.a.org", "/x")
    )
    assert owner(table, "/x", "X.A.org.:8080") == "x.a.org"
    assert owner(table, "/y", "x.a.org") == "*.a.org"
    assert owner(table, "/", "y.x.a.org") == owner(table, "/", "a.org") == "*.org"
    assert owner(table, "/", "org") == owner(table, "/", "[::1]:80") == "any"
    assert owner(table, "http://x.a.org/x", "org") == "x.a.org"
    for malformed in ("a b", "a,b", "user@a.org", "a.org:x", "a" * 300):
        assert owner(table, "/", malformed) == 400
    assert owner(table, "shop:443", method="CONNECT") == 405


def test_rules_match_on_path_method_headers_and_query_parameters() -> None:
    table = rules(
        exact=Match(path="/café", path_type="exact"),
        prefix=Match(path="/api/"),
        regex=Match(path="(?i)/v[0-9]+|/old", path_type="regex"),
        method=Match(method="POST"),
        header=Match(headers=(ValueMatch(name="Color", value="red|blue", is_regex=True),)),
        query=Match(query=(ValueMatch(name="q", value="a b"),)),
    )
    assert owner(table, "/caf%c3%a9") == owner(table, "/café?a") == "exact"
    assert owner(table, "/api") == owner(table, "/api/x") == "prefix"
    assert owner(table, "/V12/x") == owner(table, "/older") == "regex"
    assert owner(table, method="POST") == "method"
    assert owner(table, COLOR="blue ") == "header"
    assert owner(table, "/?q=a+b&q=c") == "query"
    for target in ("/café/", "/apix", "/x/old", "/?q=c&q=a+b", "/?Q=a+b"):
        assert owner(table, target) == 404
    assert owner(table, color="reddish") == 404


@pytest.mark.parametrize(
    ("expected", "targets"),
    [
        ("closed", "/admin /a/../admin //admin /./admin/ /a/%2e%2E/admin /../admin /%61dmin"),
        ("closed", "/admin%2fx /%2Fadmin /admin;x /\\admin /admin%5cx /admin?/../a"),
        (400, "/a%2f..%2fadmin /a/..;/admin /a\\..\\admin /admin#/../a /admin%00 /%zz /a% *"),
        ("open", "/administrator /admin/.. /a%2Fb /.well-known/a..b /a;v=1"),
    ],
)
def test_alternate_path_encodings_cannot_bypass_a_deny_rule(
    expected: str | int, targets: str
) -> None:
    table = rules(closed=Match(path="/admin"), open=Match())
    assert {owner(table, target) for target in targets.split()} == {expected}


@pytest.mark.parametrize(
    ("sent", "forwarded"),
    [
        ("/img/https://a.org/%7e%2fb", None),
        ("//bucket//key", None),
        ("/public//a%2Fb", None),
        ("/admin/a%2Fb", None),
        ("//public/a", "/public/a"),
        ("/%70ublic/a", "/public/a"),
        ("//host/admin", "/host/admin"),
        ("/admin/../public/a", "/public/a"),
        ("/a/%2E./admin//../b", "/b"),
    ],
)
def test_path_is_forwarded_as_sent_unless_it_could_be_taken_for_another_rule(
    sent: str, forwarded: str | None
) -> None:
    admin = Rule(owner="admin", match=Match(path="/admin"), is_protected=True)
    public = Rule(owner="public", match=Match(path="/public"))
    table = router(VirtualHost(hostname="", rules=(admin, public, Rule(owner="rest"))))
    assert table.route(request(sent), None)[1] == (forwarded or sent)


@pytest.mark.parametrize(
    ("kind", "value", "matched", "path", "expected"),
    [
        ("full", "/a b", "/foo", "/foo/bar", "/a%20b?q"),
        ("prefix", "/xyz/", "/foo/", "/foo/bar", "/xyz/bar?q"),
        ("prefix", "/xyz", "/foo", "/foo/", "/xyz/?q"),
        ("prefix", "", "/foo", "/foo", "/?q"),
        ("prefix", "/xyz", "/", "/bar", "/xyz/bar?q"),
        ("template", "/$2$3", "/foo(/|$)(.*)", "/foo/a/b", "/a/b?q"),
        ("template", "/find?id=$1", "/(.*)", "/7", "/find?id=7&q"),
    ],
)
def test_rewrite_filter_changes_the_forwarded_request(
    kind: Any, value: str, matched: str, path: str, expected: str
) -> None:
    match = Match(path=matched, path_type="regex" if kind == "template" else "prefix")
    assert filters.changed_target(PathChange(kind=kind, value=value), match, path, "?q") == expected


def test_rewrite_prevents_path_traversal() -> None:
    change = PathChange(kind="template", value="/public/$1")
    with pytest.raises(HttpError, match="dot segment"):
        filters.changed_target(change, Match(path="/s(.*)", path_type="regex"), "/s../admin", "")


@pytest.mark.parametrize(
    ("fields", "origin", "port", "expected"),
    [
        ({}, PLAIN, 80, "http://shop/a"),
        ({"hostname": "new"}, PLAIN, 8080, "http://new:8080/a"),
        ({"scheme": "https"}, PLAIN, 8080, "https://shop/a"),
        ({"port": 80}, SECURE, 443, "https://shop:80/a"),
        ({"location": "https://new/\r\nA: b"}, PLAIN, 80, "https://new/%0D%0AA:%20b"),
    ],
)
def test_redirect_filter_builds_the_location(
    fields: dict[str, Any], origin: Origin, port: int, expected: str
) -> None:
    response = filters.redirect_response(Redirect(**fields), request(), origin, port, "/a")
    assert response.headers == [(b"Location", expected.encode())]


def test_header_modifiers_cannot_alter_framing_or_inject_headers() -> None:
    def sent(**changes: Any) -> Request:
        rule = Rule(owner="", rewrite_host="rule", request_headers=HeaderChanges(**changes))
        return filters.backend_request(request(a="1"), PLAIN, 80, rule, Target(service=None), "/")

    changed = sent(set=(("A", "2"), ("Content-Length", "9"), ("Host", "set")))
    assert (changed.authority, changed.length) == (b"set", None)
    assert [each for each in changed.headers if not each[0].startswith(b"X-")] == [(b"A", b"2")]
    assert sent().authority == b"rule"
    with pytest.raises(HttpError, match="invalid header"):
        sent(add=(("A", "b\r\nC: d"),))


def test_targets_are_picked_by_weight() -> None:
    targets = [Target(service=None, weight=weight) for weight in (0, 1, 3)]
    rng = random.Random(1)
    counts = Counter(filters.pick_target(targets, rng) for _ in range(2_000))
    assert [round(counts[each] / 500) for each in targets] == [0, 1, 3]
    assert counts[targets[0]] == 0
    assert filters.pick_target(targets[:1], rng) is filters.pick_target([], rng) is None


@pytest.mark.parametrize("kind", ["exact", "prefix", "regex"])
def test_percent_encoded_deny_rule_also_matches_the_decoded_path(kind: Any) -> None:
    table = rules(closed=Match(path="/a%3Ab", path_type=kind), open=Match())
    assert {owner(table, each) for each in ("/a:b", "/a%3ab", "/a:b;x")} == {"closed"}
    assert owner(table, "/a:c") == "open"


def test_path_and_regex_input_lengths_are_limited() -> None:
    regex = (ValueMatch(name="a", value="x*", is_regex=True),)
    full = "x" * 8_192
    table = rules(header=Match(headers=regex), query=Match(query=regex), open=Match())
    assert owner(table, f"/{full[1:]}?b={full}x") == "open"
    assert owner(table, f"/{full}") == owner(table, "/" + "é" * 2_000) == 414
    assert (owner(table, a=full), owner(table, a=full + "x")) == ("header", 431)
    assert (owner(table, f"/?a={full}"), owner(table, f"/?a={full}x")) == ("query", 414)
    change = PathChange(kind="template", value="/$1$1")
    match = Match(path="/(.*)", path_type="regex")
    with pytest.raises(HttpError, match="too long"):
        filters.changed_target(change, match, "/" + full[:5_000], "")


def test_router_caches_compiled_regexes() -> None:
    match = Match(path="/kept", path_type="regex")
    old = rules(kept=match)
    assert owner(old, "/kept") == "kept"
    before = regexps._compile_cached.cache_info()
    assert owner(old, "/kept") == owner(rules(kept=match), "/kept") == "kept"
    assert regexps._compile_cached.cache_info() == before


def test_forwarding_headers_are_dropped_with_dashes_or_underscores() -> None:
    names = (b"X-Forwarded_For", b"X_Real-IP", b"x_forwarded_host", b"X-Real-IP", b"X_Other")
    assert trailers_of((name, b"1") for name in names) == [(b"X_Other", b"1")]
