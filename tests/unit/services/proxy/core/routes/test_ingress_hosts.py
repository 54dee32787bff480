"""What one Ingress does to the others of its host. See also property/test_ingress_protection.py."""

import msgspec
import pytest

from pybernetes.api.networking_v1 import Ingress
from pybernetes.formats.http1 import HttpError
from pybernetes.machinery.resource import Json
from pybernetes.services.proxy.core.gateway import filters
from pybernetes.services.proxy.core.gateway.messages import Request
from pybernetes.services.proxy.core.gateway.model import Certificate
from pybernetes.services.proxy.core.gateway.routing import Router
from pybernetes.services.proxy.core.routes import addresses
from pybernetes.services.proxy.core.routes.ingress import compile_ingress, merge
from tests.support.routes import FakeCluster, ingress, ingress_path

PROTECTED = {"allowlist-source-range": "10.0.0.0/8"}
REGEX = {"use-regex": "true"}
FALLBACK = ingress_path(service="web-2")["backend"]


class Site:
    """Ingresses, the oldest first."""

    def __init__(self, *trees: Json) -> None:
        compiled = []
        for day, tree in enumerate(trees, 1):
            defaults = {"namespace": "shop", "creationTimestamp": f"2026-01-0{day}T00:00:00Z"}
            obj = msgspec.convert(tree | {"metadata": defaults | tree["metadata"]}, Ingress)
            compiled.append(compile_ingress(obj, FakeCluster()))
        self.ports, problems = merge(compiled, Certificate(chain=b"", key=b""))
        self.http, self.https = map(Router, self.ports)
        self.events = {name: dict(each) for (_, name), each in problems.items()}

    def get(self, *urls: str, auth: bool | None = None) -> list[str | int]:
        """Return the status of each request, or the name of the Ingress that forwards it."""
        results: list[str | int] = []
        for each in map(request, urls):
            try:
                found = (
                    self.http.route(each, None)
                    if auth is None
                    else self.http.route_auth(each, auth)
                )
                rule = found[0]
                status = rule.status or (rule.redirect and rule.redirect.status)
                results.append(status or rule.owner.partition("/")[2])
            except HttpError as error:
                results.append(error.status)
        return results


def request(url: str) -> Request:
    host, slash, path = url.partition("/")
    return Request(b"GET", (slash + path).encode(), host.encode(), [], None)


def at(name: str, host: str, path: str, nginx: Json | None = None, **spec: object) -> Json:
    return ingress(name, host, ingress_path(path), nginx=nginx, **spec)


@pytest.mark.parametrize(
    ("nginx", "is_closed"),
    [
        ({"auth-tls-secret": "shop/ca"}, True),
        ({"auth-tls-secret": "shop/ca", "canary": "true"}, True),
        ({"server-snippet": "deny all;", "proxy-body-size": "invalid"}, True),
        ({"server-snippet": "gzip on;"}, False),
        ({"auth-tls-secret": "shop/ca", "auth-tls-verify-client": "off"}, False),
        ({"configuration-snippet": "deny all;"}, False),
    ],
)
def test_a_restriction_of_the_host_closes_its_other_ingresses(nginx: Json, is_closed: bool) -> None:
    site = Site(at("api", "a", "/api"), at("strict", "a", "/x", nginx), at("other", "b", "/"))
    assert site.get("a/api", "b/") == [403 if is_closed else "api", "other"]
    message = site.events.get("api", {}).get("HostClosed", "")
    assert (f'{next(iter(nginx))}" of Ingress shop/strict' in message) == is_closed


def test_backend_verification_closes_the_https_backends_of_the_host() -> None:
    secure = at("secure", "a", "/s", {"backend-protocol": "HTTPS"})
    site = Site(at("plain", "a", "/p"), secure, at("v", "a", "/v", {"proxy-ssl-verify": "on"}))
    assert site.get("a/p", "a/s") == ["plain", 403]
    assert {x: [*y] for x, y in site.events.items()} == {"secure": ["HostClosed"]}


def test_one_regex_makes_all_paths_of_its_host_expressions() -> None:
    exact = ingress("exact", "a", ingress_path("/e", type_="Exact"))
    site = Site(
        at("all", "a", "/.*", REGEX), at("api", "a", "/api/v[12]"), exact, at("b", "b", "/b")
    )
    assert site.get("a/API/v1x", "a/e", "a/ex", "b/B") == ["api", "exact", "all", 404]


def test_paths_that_a_regex_host_closes_are_reported() -> None:
    exact = ingress("exact", "a", ingress_path("/e", type_="Exact"))
    site = Site(
        exact, at("all", "a", "/.*", REGEX | PROTECTED), at("odd", "a", "/odd/(", PROTECTED)
    )
    assert site.get("a/e", "a/odd/x") == ["all", 503]
    assert "protected path /.* of Ingress shop/all" in site.events["exact"]["Conflict"]
    assert "regular expressions" in site.events["odd"]["InvalidPath"]


def test_a_protected_regex_rewrites_the_path_that_it_matched() -> None:
    site = Site(at("api", "a", "/api(/|$)(.*)", PROTECTED | {"rewrite-target": "/$2"}))
    for url in ("a/api/x", "a/API%2Fx"):
        rule, path, query = site.http.route(request(url), None)
        assert filters.changed_target(rule.rewrite_path, rule.match, path, query) == "/x"


def test_a_path_that_two_differently_protected_routes_could_get_is_refused() -> None:
    other = {"allowlist-source-range": "10.1.0.0/16"}
    site = Site(
        at("all", "a", "/", PROTECTED), at("x", "a", "/x", other), at("y", "a", "/y", PROTECTED)
    )
    assert site.get("a/x;1", "a/y;1") == [400, "y"]


def test_a_default_backend_serves_unknown_hosts_unless_it_may_be_protected() -> None:
    site = at("site", "a", "/a", defaultBackend=FALLBACK)
    admin = at("admin", "b", "/", PROTECTED)
    elsewhere = admin | {"metadata": admin["metadata"] | {"namespace": "other"}}
    assert Site(site, elsewhere).get("c/", "a/") == ["site", "site"]
    limited = Site(site, admin)
    assert limited.get("c/", "a/") == [404, "site"]
    assert "Ingress shop/admin is protected" in limited.events["site"]["DefaultBackendLimited"]
    assert Site(site | {"spec": {"defaultBackend": FALLBACK}}, admin).get("c/") == ["site"]


@pytest.mark.parametrize(("nginx", "expected"), [({}, ["late", "any"]), (PROTECTED, [404, 404])])
def test_only_an_open_host_falls_back(nginx: Json, expected: list[str | int]) -> None:
    late = at("late", "a", "/l", defaultBackend=FALLBACK)
    hosts = (at(f"{x}{y}", x, f"/{y}", z) for x in "ab" for y, z in (("1", {}), ("2", nginx)))
    site = Site(*hosts, late, at("any", "", "/"))
    assert site.get("a/x", "b/x") == expected
    assert [*site.events] == ["late"] * bool(nginx)


def test_a_protected_catch_all_has_priority_over_a_rule_without_host() -> None:
    catch_all = at("all", "", "/", PROTECTED) | {"spec": {"defaultBackend": FALLBACK}}
    site = Site(at("any", "", "/"), catch_all)
    assert (site.get("a/"), [*site.events["any"]]) == (["all"], ["Conflict"])


def test_an_alias_is_served_like_its_host_unless_it_is_a_host() -> None:
    aliased = at("web", "a", "/", {"server-alias": "B, c, ~^d"})
    site = Site(aliased, at("admin", "a", "/admin", PROTECTED), at("c", "c", "/"))
    assert site.get("b/", "b/admin", "c/admin", "d/") == ["web", "admin", "c", 404]
    assert site.events == {"web": {"Conflict": "the server-alias c belongs to another host"}}


def test_tls_of_one_ingress_redirects_the_whole_host() -> None:
    acme = at("acme", "a", "/.well-known/acme-challenge/x")
    plain = at("plain", "a", "/p", {"ssl-redirect": "false"})
    site = Site(at("tls", "a", "/", tls=[{}]), at("admin", "a", "/admin", PROTECTED), acme, plain)
    assert site.get("a/admin", "a/p", "a/.well-known/acme-challenge/x") == [308, "plain", "acme"]
    moved, _ = addresses.with_addresses(site.ports, ["127.0.0.1"], {80: 8080, 443: 8443}, {})
    assert Router(moved).route(request("a/admin"), None)[0].redirect.port == 8443


def test_passthrough_takes_no_closed_host_and_no_protected_one_by_wildcard() -> None:
    passing = {"ssl-passthrough": "true"}
    wildcard = at("all", "*.org", "/", passing)
    admin = at("admin", "a.org", "/", PROTECTED)
    closer = at("closer", "b", "/x", {"auth-tls-secret": "ca"})
    https = Site(wildcard, admin, at("b", "b", "/", passing), closer).https
    assert [bool(https.for_handshake(x)[1]) for x in ("c.org", "a.org", "b")] == [
        True,
        False,
        False,
    ]
    assert https.route(request("a.org/"), "a.org")[0].is_protected


def test_an_auth_request_stays_with_its_host() -> None:
    app = at("app", "*.org", "/app", PROTECTED)
    login = at("login", "*.org", "/auth")
    site = Site(app, login, at("a", "a.org", "/auth"), at("any", "", "/"))
    urls = ("b.org/auth", "a.org/auth", "b.net/auth", "10.0.0.1/auth")
    assert site.get(*urls, auth=True) == ["login", 404, 404, 404]
    assert site.get(*urls, auth=False) == [404, "a", 404, "any"]
