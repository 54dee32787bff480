"""Ingresses compile to rules, certificates and warnings."""

import msgspec
import pytest

from pybernetes.api.networking_v1 import Ingress, IngressClass
from pybernetes.contracts import ingress_annotations, ingress_ports
from pybernetes.machinery.resource import Json
from pybernetes.services.proxy.core.gateway.messages import Request
from pybernetes.services.proxy.core.gateway.model import (
    Certificate,
    ExternalRef,
    Match,
    PathChange,
    Port,
    Redirect,
    Rule,
    ServicePortRef,
    Target,
)
from pybernetes.services.proxy.core.gateway.routing import Router
from pybernetes.services.proxy.core.routes import addresses
from pybernetes.services.proxy.core.routes.ingress import (
    Compiled,
    compile_ingress,
    is_managed,
    merge,
    missing_class,
)
from pybernetes.services.proxy.core.routes.references import REGEXES_MAX, TlsSecret
from tests.support.routes import FakeCluster, ingress, ingress_path

DEFAULT, OLD, NEW = (Certificate(chain=each, key=b"") for each in (b"default", b"old", b"new"))
CLUSTER = FakeCluster(secrets={"shop/old": TlsSecret(OLD), "shop/new": TlsSecret(NEW)})
WEB = Target(service=ServicePortRef("shop", "web", "http"))


def compiled(tree: Json, day: int = 1) -> Compiled:
    tree["metadata"] |= {"namespace": "shop", "creationTimestamp": f"2026-01-0{day}T00:00:00Z"}
    return compile_ingress(msgspec.convert(tree, Ingress), CLUSTER)


def rules(port: Port, host: str = "a") -> tuple[Rule, ...]:
    return next(each.rules for each in port.listeners[0].hosts if each.hostname == host)


def only_rule(tree: Json) -> Rule:
    (entry,) = compiled(tree).entries
    return entry.over_http


def test_precedence_is_exact_path_then_longest_prefix_then_default_backend() -> None:
    paths = (ingress_path("/"), ingress_path("/cart/"), ingress_path("/cart", type_="Exact"))
    tree = ingress("shop", "a", *paths, defaultBackend=ingress_path(service="web-2")["backend"])
    (http, _), conflicts = merge([compiled(tree)], DEFAULT)
    assert [(x.match.path_type, x.match.path, x.targets[0].service.name) for x in rules(http)] == [
        ("exact", "/cart", "web"),
        ("prefix", "/cart", "web"),
        ("prefix", "/", "web"),
        ("prefix", "/", "web-2"),
    ]
    assert [each.targets[0].service.name for each in rules(http, "")] == ["web-2"]
    assert conflicts == {}


def test_oldest_ingress_wins_path_and_certificate_conflicts() -> None:
    old = compiled(ingress("z", "a", tls=[{"hosts": ["a"], "secretName": "old"}]), day=1)
    paths = (ingress_path("/", "web-2"), ingress_path("/new", "web-2"))
    new = compiled(ingress("b", "a", *paths, tls=[{"secretName": "new"}]), day=2)
    (_, https), conflicts = merge([new, old], DEFAULT)
    assert merge([old, new], DEFAULT)[0][1] == https
    assert [each.owner for each in rules(https)] == ["Ingress shop/b", "Ingress shop/z"]
    assert dict(https.listeners[0].certificates) == {"": DEFAULT, "a": OLD}
    assert [each.message for each in conflicts["shop", "b"]] == [
        "a/ is served by the older Ingress shop/z",
        "a uses the certificate of Ingress shop/z",
    ]


@pytest.mark.parametrize(
    ("tls", "nginx", "path", "redirects"),
    [
        ([], {}, "/", False),
        ([], {"force-ssl-redirect": "true"}, "/", True),
        ([{"hosts": ["a.b"]}], {}, "/", True),
        ([{"hosts": ["*.b"]}], {}, "/", True),
        ([{"hosts": ["c.b"]}], {}, "/", False),
        ([{"hosts": ["a.b"]}], {"ssl-redirect": "false"}, "/", False),
        ([{"hosts": ["a.b"]}], {}, "/.well-known/acme-challenge/token", False),
    ],
)
def test_hosts_with_tls_redirect_to_https(
    tls: list, nginx: Json, path: str, redirects: bool
) -> None:
    (entry,) = compiled(ingress("shop", "a.b", ingress_path(path), nginx=nginx, tls=tls)).entries
    assert entry.over_http.redirect == (Redirect(status=308, scheme="https") if redirects else None)
    assert (entry.over_https.redirect, entry.over_https.targets) == (None, (WEB,))


def test_https_redirect_uses_the_client_facing_port() -> None:
    ports, _ = merge([compiled(ingress("shop", "a", tls=[{"hosts": ["a"]}]))], DEFAULT)
    on_host = {80: 64080, 443: 64443}
    moved, _ = addresses.with_addresses(ports, ["127.0.0.1"], on_host, {})
    same, _ = addresses.with_addresses(ports, ["10.96.0.7"], {80: 80, 443: 443}, {})
    rootless, _ = addresses.with_addresses(ports, ["127.96.0.7"], {80: 80, 443: 443}, on_host)
    by_host_header = [
        ([x.value for x in each.match.headers], each.redirect.port) for each in rules(rootless)
    ]
    assert by_host_header == [([".*:64080"], 64443), ([], 0)]
    assert (moved.addresses, rules(moved)[0].redirect.port) == ((("127.0.0.1", 64080),), 64443)
    assert (same.addresses, rules(same)[0].redirect.port) == ((("10.96.0.7", 80),), 0)
    assert [*addresses.urls(ports, {80: 80, 443: 64443})] == [
        "http://localhost",
        "https://localhost:64443",
    ]


@pytest.mark.parametrize(
    ("path", "target", "match", "change"),
    [
        ("/api(/|$)(.*)", "/$2", Match(path="(?i)/api(/|$)(.*)", path_type="regex"), "template"),
        ("/api", "/", Match(path="(?i)/api", path_type="regex"), "template"),
        ("/", "/", Match(), None),
    ],
)
def test_rewrite_target_annotation_rewrites_the_path(
    path: str, target: str, match: Match, change: str | None
) -> None:
    specific = ingress_path(path, type_="ImplementationSpecific")
    rule = only_rule(ingress("shop", "a", specific, nginx={"rewrite-target": target}))
    assert rule.match == match
    assert rule.rewrite_path == (change and PathChange(kind=change, value=target))


def test_limit_timeout_and_backend_annotations_are_applied() -> None:
    nginx = {"proxy-body-size": "8m", "backend-protocol": "GRPC", "upstream-vhost": "inner:8080"}
    nginx |= {f"proxy-{x}-timeout": y for x, y in (("connect", "1"), ("read", "2"), ("send", "3"))}
    rule = only_rule(ingress("shop", "a", nginx=nginx))
    assert (rule.body_bytes_max, rule.rewrite_host) == (8 << 20, "inner:8080")
    assert (rule.connect_timeout_s, rule.read_timeout_s, rule.send_timeout_s) == (1, 2, 3)
    assert rule.targets[0].protocol == "h2c"


def test_redirect_annotations_are_applied() -> None:
    nginx = {"permanent-redirect": "https://b.example/", "permanent-redirect-code": "308"}
    moved = only_rule(ingress("shop", "a", nginx=nginx))
    assert moved.redirect == Redirect(status=308, location="https://b.example/")
    (http, _), _ = merge([compiled(ingress("shop", "a", nginx={"app-root": "/app"}))], DEFAULT)
    root, rest = rules(http)
    assert (root.match.path_type, root.redirect.path.value) == ("exact", "/app")
    assert rest.targets == (WEB,)


@pytest.mark.parametrize(
    "nginx",
    [
        {"upstream-vhost": "a\r\nX-Admin: 1"},
        {"temporal-redirect": "https://b/\r\nSet-Cookie: a=b"},
        {"permanent-redirect": "https://b$document_root"},
        {"whitelist-source-range": "10.0.0.0/8,office"},
        {"whitelist-source-range": ""},
        {"auth-type": "digest", "auth-secret": "users"},
        {"auth-secret": "other/users", "auth-type": "basic"},
        {"auth-signin": "https://b/"},
        {"auth-url": "http://localhost:4180/"},
        {"auth-url": "http://127.0.0.1/"},
        {"auth-url": "http://$http_x_server/"},
        {"auth-url": "http://gone.shop.svc/"},
        {"auth-snippet": "return 200;", "auth-url": "http://b/"},
        {"ssl-passthrough": "true", "denylist-source-range": "10.0.0.1"},
        {"cors-allow-origin": "a.org", "enable-cors": "true"},
        {"session-cookie-path": "/; Domain=b", "affinity": "cookie"},
        {"rewrite-target": "/a HTTP/1.1"},
        {"rewrite-target": "/" + "$1" * 17},
        {"app-root": "//elsewhere.example"},
        {"proxy-body-size": "8 MB"},
        {"backend-protocol": "FCGI"},
        {"ssl-redirect": "perhaps"},
    ],
)
def test_invalid_annotation_is_reported_and_the_ingress_fails_closed(nginx: Json) -> None:
    result = compiled(ingress("shop", "a", nginx=nginx))
    assert [each.over_https.status for each in result.entries] == [503]
    assert [each.reason for each in result.problems] == ["InvalidAnnotation"]
    assert next(iter(nginx)) in result.problems[0].message


@pytest.mark.parametrize(
    ("key", "status"),
    [
        ("nginx.ingress.kubernetes.io/auth-tls-secret", 403),
        ("nginx.ingress.kubernetes.io/configuration-snippet", 403),
        ("ingress.kubernetes.io/auth-type", 403),
        ("traefik.ingress.kubernetes.io/router.middlewares", 403),
        ("haproxy.org/allow-list", 403),
        ("haproxy.org/client-ca", 403),
        ("haproxy-ingress.github.io/config-backend", 403),
        ("haproxy-ingress.github.io/waf", 403),
        ("konghq.com/methods", 403),
        ("konghq.com/headers.x-team", 403),
        ("traefik.ingress.kubernetes.io/router.entrypoints", 403),
        ("nginx.ingress.kubernetes.io/proxy-buffer-size", 0),
    ],
)
def test_unsupported_annotation_warns_and_fails_closed_if_it_restricts_access(
    key: str, status: int
) -> None:
    tree = ingress("shop", "a", defaultBackend=ingress_path()["backend"], nginx={"app-root": "/b"})
    tree["metadata"]["annotations"] |= {key: "x", "example.com/author": "me"}
    result = compiled(tree)
    assert {x.status for each in result.entries for x in (each.over_http, each.over_https)} == {
        status
    }
    assert [(x.reason, key in x.message) for x in result.problems] == [
        ("UnsupportedAnnotation", True)
    ]


@pytest.mark.parametrize(
    ("name", "value", "status", "warns"),
    [
        ("nginx/whitelist-source-range", "0.0.0.0/0,::/0", 0, False),
        ("nginx/ssl-passthrough", "false", 0, False),
        ("nginx/enable-global-auth", "false", 0, False),
        ("nginx/enable-modsecurity", "false", 0, False),
        ("nginx/enable-modsecurity", "true", 403, True),
        ("nginx/proxy-buffer-size", "16k", 0, False),
        ("nginx/server-snippet", "", 0, False),
        ("nginx/server-snippet", 'gzip on; # fast\nmore_set_headers "A: b; c";', 0, True),
        ("nginx/server-snippet", "gzip on; deny all;", 403, True),
        ("nginx/server-snippet", "add_header A b#; deny all;", 403, True),
        ("nginx/server-snippet", "location /admin { return 404; }", 403, True),
        ("nginx/configuration-snippet", 'proxy_set_header X-User "";', 403, True),
        ("alb/inbound-cidrs", "10.0.0.0/8, 0.0.0.0/0", 0, False),
        ("alb/inbound-cidrs", "10.0.0.0/08", 403, True),
        ("traefik/router.entrypoints", "web, websecure", 0, False),
        ("traefik/router.entrypoints", "web,internal", 403, True),
    ],
)
def test_annotation_is_judged_by_its_value(name: str, value: str, status: int, warns: bool) -> None:
    tree = ingress("shop", "a")
    tree["metadata"]["annotations"][name.replace("/", ".ingress.kubernetes.io/")] = value
    result = compiled(tree)
    assert (result.entries[0].over_https.status, bool(result.problems)) == (status, warns)


@pytest.mark.parametrize(
    ("value", "tls", "expected"),
    [("web", [{}], (0, False)), ("websecure", [{}], (0, True)), ("websecure", [], (403, False))],
)
def test_traefik_entry_points_control_plain_http_access(
    value: str, tls: list, expected: tuple[int, bool]
) -> None:
    tree = ingress("shop", "a", tls=tls)
    tree["metadata"]["annotations"]["traefik.ingress.kubernetes.io/router.entrypoints"] = value
    rule = only_rule(tree)
    assert (rule.status, rule.redirect is not None) == expected


def test_invalid_backends_paths_and_secrets_are_reported_and_isolated() -> None:
    resource = ingress_path("/d") | {"backend": {"resource": {"kind": "Bucket", "name": "b"}}}
    paths = (
        ingress_path("/a"),
        ingress_path("/b", "gone"),
        ingress_path("/c", "to-localhost"),
        resource,
    )
    tls = [{"secretName": "gone"}]
    nginx = {"use-regex": "true"}
    result = compiled(ingress("shop", "a", *paths, ingress_path("/\\Qa"), tls=tls, nginx=nginx))
    assert [x.over_https.targets[0].service for x in result.entries] == [
        WEB.service,
        None,
        None,
        None,
    ]
    assert [each.reason for each in result.problems] == [
        *["InvalidBackend"] * 3,
        "InvalidPath",
        "InvalidSecret",
    ]
    assert "loopback" in result.problems[1].message


def ingress_class(name: str, controller: str, *, is_default: bool = False) -> IngressClass:
    annotations = {"ingressclass.kubernetes.io/is-default-class": str(is_default).lower()}
    metadata = {"name": name, "annotations": annotations}
    return msgspec.convert({"metadata": metadata, "spec": {"controller": controller}}, IngressClass)


def classified(name: str | None, status_by: str = "") -> Ingress:
    tree = ingress("shop", "a", ingressClassName=name)
    if status_by:
        tree["status"] = {"loadBalancer": {"ingress": [{"ip": "10.0.0.1"}]}}
        tree["metadata"]["managedFields"] = [{"manager": status_by, "subresource": "status"}]
    return msgspec.convert(tree, Ingress)


def test_ingress_class_determines_which_ingresses_are_served() -> None:
    traefik = ingress_class("traefik", "t")
    alias = ingress_class("nginx", ingress_annotations.CONTROLLER)
    assert is_managed(classified(None), [traefik])
    assert is_managed(classified(None, "pybernetes-gateway"), [traefik])
    assert is_managed(classified("pybernetes", "traefik"), [])
    assert is_managed(classified("nginx"), [alias])
    assert not is_managed(classified("nginx"), [])
    assert not is_managed(classified("traefik"), [traefik])
    assert not is_managed(classified(None, "traefik"), [])
    assert not is_managed(classified(None), [ingress_class("traefik", "t", is_default=True)])


def test_missing_class_gets_a_hint_unless_another_controller_serves_it() -> None:
    (advice,) = missing_class(classified("nginx"), [])
    assert 'set ingressClassName to "pybernetes"' in advice.message
    assert not [*missing_class(classified("nginx", "nginx-controller"), [])]


@pytest.mark.parametrize("text", ["", "on", "80", "80,80", "0,443", "80,65536", "1,2,3"])
def test_the_ingress_flag_refuses_anything_but_a_mode_or_two_ports(text: str) -> None:
    assert ingress_ports.parse("8080,8443") == {80: 8080, 443: 8443}
    with pytest.raises(ValueError, match="must be auto, off, or"):
        ingress_ports.parse(text)


def statuses(result: Compiled, *targets: str) -> list[int]:
    """Return the fixed status for each path, beside an older Ingress that serves `/`."""
    (http, _), _ = merge([result, compiled(ingress("open", "a"))], DEFAULT)
    requests = (Request(b"GET", each.encode(), b"a", [], None) for each in targets)
    return [Router(http).route(each, None)[0].status for each in requests]


@pytest.mark.parametrize(
    ("path", "nginx", "expected"),
    [
        ("/admin/(?!public|x)", {"use-regex": "true"}, [403, 403, 0]),
        ("/admins?/(?!public)", {"use-regex": "true"}, [403, 403, 0]),
        ("/x(?!y)|/admin", {"use-regex": "true"}, [403, 403, 403]),
        ("/admin/.{1000}", {"use-regex": "true"}, [403, 403, 0]),
        ("/admin(/|$)(.*)", {"rewrite-target": "/$2", "proxy-body-size": "x"}, [403, 403, 0]),
        ("/admin/.*", {"rewrite-target": "x"}, [403, 403, 0]),
    ],
)
def test_regex_path_with_unsupported_auth_fails_closed(
    path: str, nginx: Json, expected: list[int]
) -> None:
    tree = ingress("z", "a", ingress_path(path), nginx=nginx | {"enable-modsecurity": "true"})
    assert statuses(compiled(tree, day=2), "/admin/a", "/ADMIN/a", "/shop") == expected


def test_unexpected_error_disables_only_the_affected_ingress() -> None:
    result = compiled(ingress("z", "a", ingress_path("/admin", "crash")), day=2)
    assert statuses(result, "/admin/a", "/shop") == [503, 0]
    assert [(x.reason, "RuntimeError" in x.message) for x in result.problems] == [
        ("InternalError", True)
    ]


def test_the_size_and_number_of_regex_paths_are_limited() -> None:
    texts = ["/.*a.{1000}.{1000}b", "/[^/]{1,100}", *["/a"] * (REGEXES_MAX - 1)]
    result = compiled(ingress("z", "a", *map(ingress_path, texts), nginx={"use-regex": "true"}))
    large, many = result.problems
    assert ("too large" in large.message, "at most 256" in many.message) == (True, True)
    assert len(result.entries) == REGEXES_MAX - 1


@pytest.mark.parametrize(("value", "expected"), [("false", (403, 0)), ("true", (0, 0))])
def test_allow_http_annotation_controls_plain_http_access(
    value: str, expected: tuple[int, int]
) -> None:
    tree = ingress("shop", "a")
    tree["metadata"]["annotations"]["kubernetes.io/ingress.allow-http"] = value
    (entry,) = compiled(tree).entries
    assert (entry.over_http.status, entry.over_https.status) == expected


@pytest.mark.parametrize(("host", "expected"), [("a", {"": DEFAULT, "a": OLD}), ("", {"": OLD})])
def test_the_first_tls_entry_without_hosts_covers_the_rules(host: str, expected: Json) -> None:
    result = compiled(ingress("shop", host, tls=[{"secretName": "old"}, {"secretName": "new"}]))
    (_, https), _ = merge([result], DEFAULT)
    assert result.certificates == ((host, OLD),)
    assert dict(https.listeners[0].certificates) == expected


def test_invalid_path_of_a_protected_ingress_is_blocked() -> None:
    nginx = {"use-regex": "true", "allowlist-source-range": "10.0.0.0/8"}
    tree = ingress("z", "a", ingress_path("/admin/(?!public)"), nginx=nginx)
    assert statuses(compiled(tree, day=2), "/admin/a", "/shop") == [503, 0]


def owners(tree: Json, *targets: str) -> str:
    """Return the Ingress for each path: `z`, or `o` for the other one, which serves `/`."""
    (http, _), _ = merge([compiled(tree), compiled(ingress("o", "a"))], DEFAULT)
    requests = (Request(b"GET", each.encode(), b"a", [], None) for each in targets)
    return "".join(Router(http).route(each, None)[0].owner[-1] for each in requests)


@pytest.mark.parametrize(
    ("type_", "nginx", "expected"),
    [
        ("Prefix", {}, "zzooo"),
        ("ImplementationSpecific", {}, "zzzoz"),
        ("Prefix", {"rewrite-target": "/"}, "zzzzz"),
        ("Prefix", {"denylist-source-range": "10.0.0.1"}, "zzooz"),
        ("Prefix", {"denylist-source-range": "10.0.0.1", "force-ssl-redirect": "true"}, "zzooz"),
    ],
)
def test_paths_match_as_in_ingress_nginx(type_: str, nginx: Json, expected: str) -> None:
    tree = ingress("z", "a", ingress_path("/app", type_=type_), nginx=nginx)
    assert owners(tree, "/app", "/app/x", "/apple", "/APP/x", "/app%2Fx") == expected


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("external", ExternalRef("example.org", 80)),
        ("to-web.other.svc.cluster.local.", ServicePortRef("other", "web", "http")),
        ("to-external.shop.svc", ExternalRef("example.org", 80)),
        ("to-gone.shop.svc.cluster.local", None),
        ("to-0.0.0.0", None),
        ("to-169.254.0.1", None),
    ],
)
def test_external_name_leads_to_a_service_or_an_allowed_host(name: str, expected: object) -> None:
    result = compiled(ingress("shop", "a", ingress_path("/", name)))
    assert result.entries[0].over_http.targets[0].service == expected
    assert [each.reason for each in result.problems] == ["InvalidBackend"] * (expected is None)


@pytest.mark.parametrize(
    ("path", "nginx", "is_attached", "reasons"),
    [
        ("/", {}, True, []),
        ("/other", {}, False, ["InvalidCanary"]),
        ("/", {"allowlist-source-range": "10.0.0.1"}, False, ["InvalidCanary"]),
        ("/", {"canary-weight": "half"}, False, ["InvalidAnnotation"]),
        ("/", {"canary": "yes"}, False, ["InvalidAnnotation"]),
    ],
)
def test_canary_is_served_only_through_its_main_ingress(
    path: str, nginx: Json, is_attached: bool, reasons: list[str]
) -> None:
    canary = compiled(ingress("b", "a", ingress_path(path), nginx={"canary": "true"} | nginx))
    (http, _), conflicts = merge([canary, compiled(ingress("main", "a"), day=2)], DEFAULT)
    (rule,) = rules(http)
    assert (rule.owner, rule.policy is not None) == ("Ingress shop/main", is_attached)
    assert [x.reason for x in (*canary.problems, *conflicts.get(("shop", "b"), ()))] == reasons


@pytest.mark.parametrize(("day", "is_passed"), [(1, True), (3, False)])
def test_ssl_passthrough_needs_the_oldest_ingress_of_its_host(day: int, is_passed: bool) -> None:
    passing = compiled(ingress("shop", "a", nginx={"ssl-passthrough": "true"}), day)
    other = compiled(ingress("other", "a", ingress_path("/b")), day=2)
    (_, https), conflicts = merge([passing, other], DEFAULT)
    certificate, targets = Router(https).for_handshake("a")
    assert (certificate, bool(targets)) == (None if is_passed else DEFAULT, is_passed)
    assert [*conflicts] == [("shop", "other" if is_passed else "shop")]


def test_from_to_www_redirect_serves_the_other_host() -> None:
    tree = ingress("shop", "www.a", nginx={"from-to-www-redirect": "true"})
    (http, _), _ = merge([compiled(tree)], DEFAULT)
    assert [each.redirect for each in rules(http)] == [Redirect(status=308, hostname="www.a")]


@pytest.mark.parametrize(
    ("data", "layout", "cause"),
    [
        ({"auth": b"# staff\r\nann:{PLAIN}a:Ann\r\n"}, "auth-file", ""),
        ({"ann": b"{PLAIN}a\n"}, "auth-map", ""),
        ({"ann": b"{PLAIN}a"}, "auth-file", 'no users in the key "auth"'),
        ({"auth": b"ann:hunter2"}, "auth-file", "entry 1 must have a user and a hash"),
        (None, "auth-file", "not found"),
    ],
)
def test_auth_secret_is_read_or_closes_the_ingress(data: Json, layout: str, cause: str) -> None:
    nginx = {"auth-type": "basic", "auth-secret": "users", "auth-secret-type": layout}
    obj = msgspec.convert(ingress("shop", "a", nginx=nginx), Ingress)
    result = compile_ingress(obj, CLUSTER, lambda *_: data)
    rule = result.entries[0].over_http
    if cause:
        (problem,) = result.problems
        assert (rule.status, cause in problem.message) == (503, True)
        assert "hunter2" not in problem.message
    else:
        assert rule.policy.access.basic.users == {b"ann": b"{PLAIN}a"}
    unread = compile_ingress(obj, CLUSTER)
    assert (unread.entries[0].over_http.status, unread.problems) == (503, ())
