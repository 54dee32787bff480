"""Gateways and routes compile to ports and to status."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json
from pybernetes.services.proxy.core.gateway.model import Certificate, HeaderChanges, Match, Rule
from pybernetes.services.proxy.core.routes import gateway, status
from pybernetes.services.proxy.core.routes.addresses import Published, service_name
from pybernetes.services.proxy.core.routes.objects import CONTROLLER, GROUP, Object
from pybernetes.services.proxy.core.routes.references import REGEXES_MAX, TlsSecret
from pybernetes.services.proxy.core.routes.rules import compile_route
from tests.support.routes import FakeCluster, gateway_object

CERTIFICATE = Certificate(chain=b"chain", key=b"key")
HTTP = {"name": "http", "port": 80, "protocol": "HTTP"}
HTTPS = {"name": "https", "port": 443, "protocol": "HTTPS"}
TO_WEB = {"backendRefs": [{"name": "web", "port": 80}]}
EARLIER, NOW = (datetime(2026, 1, day, tzinfo=UTC) for day in (1, 2))


def made(kind: str, name: str, namespace: str = "shop", day: int = 1, **spec: Any) -> Object:
    tree = gateway_object(kind, name, **spec)
    tree["metadata"] |= {"namespace": namespace, "creationTimestamp": f"2026-01-0{day}T00:00:00Z"}
    return msgspec.convert(tree, Object)


def route(
    name: str, *rules: Json, kind: str = "HTTPRoute", parent: Json | None = None, **more: Any
) -> Object:
    parents = [{"name": "main", "namespace": "shop"} | (parent or {})]
    return made(kind, name, parentRefs=parents, rules=[*rules] or [TO_WEB], **more)


def compiled(*routes: Object, cluster: FakeCluster | None = None, **spec: Any) -> gateway.Compiled:
    cluster = cluster or FakeCluster(secrets={"shop/tls": TlsSecret(CERTIFICATE)})
    main = made("Gateway", "main", **{"listeners": [HTTP], **spec})
    attached = [compile_route(each, cluster) for each in routes]
    return gateway.compile_gateway(main, made("GatewayClass", "ours"), attached, cluster)


def rules(result: gateway.Compiled) -> tuple[Rule, ...]:
    return result.ports[0].listeners[0].hosts[0].rules


def reasons(entry: Json) -> dict[str, tuple[str, str]]:
    return {each["type"]: (each["status"], each["reason"]) for each in entry["conditions"]}


def of_route(result: gateway.Compiled) -> Json:
    return next(iter(result.parents.values()))[0]


def of_gateway(result: gateway.Compiled) -> Json:
    return gateway.gateway_status(result, Published(address="10.96.240.1"))


def grant(source: str, kind: str, name: str = "") -> Json:
    spec = {
        "from": [{"group": GROUP, "kind": source, "namespace": "shop"}],
        "to": [{"group": "", "kind": kind, "name": name}],
    }
    return {"metadata": {"name": "grant", "namespace": "other"}, "spec": spec}


def test_matches_are_ordered_by_precedence_then_by_age() -> None:
    header = {"headers": [{"name": "Version", "value": "2"}]}
    matches = [
        {"path": {"type": "Exact", "value": "/"}},
        {"path": {"type": "RegularExpression", "value": "/a|/b"}},
        {"path": {"value": "/long/"}},
        {"method": "POST"},
        header,
        {"queryParams": [{"name": "q", "value": "1"}]},
        {},
    ]
    new = route("a", *({"matches": [each], **TO_WEB} for each in reversed(matches)), day=2)
    route_rules = rules(compiled(new, route("z", day=1)))
    assert [each.match.path for each in route_rules[:3]] == ["/", "(?:/a|/b)$", "/long"]
    assert (route_rules[3].match.method, route_rules[4].match.headers[0].name) == (
        "POST",
        "version",
    )
    assert route_rules[5].match.query[0].name == "q"
    assert [each.owner for each in route_rules[6:]] == ["HTTPRoute shop/z", "HTTPRoute shop/a"]


def test_grpc_route_methods_map_to_paths_and_backends_use_http2() -> None:
    methods = ({"method": "Get"}, {"service": "a.B"}, {"service": "a.B", "method": "Get"})
    rule = {"matches": [{"method": each} for each in methods], **TO_WEB}
    route_rules = rules(compiled(route("a", rule, kind="GRPCRoute")))
    assert [each.match for each in route_rules] == [
        Match(path="/a.B/Get", path_type="exact"),
        Match(path="/a.B"),
        Match(path="/(?:[^/]+)/(?:Get)$", path_type="regex"),
    ]
    assert route_rules[0].targets[0].protocol == "h2c"


def test_filters_timeouts_and_backend_protocols_are_translated() -> None:
    prefix = {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/v2"}
    mirror = {"backendRef": {"name": "web", "port": 80}, "fraction": {"numerator": 25}}
    changes = {"set": [{"name": "X-A", "value": "1"}], "remove": ["X-B"]}
    filters = [
        {"type": "URLRewrite", "urlRewrite": {"hostname": "inner", "path": prefix}},
        {"type": "RequestMirror", "requestMirror": mirror},
        {"type": "ResponseHeaderModifier", "responseHeaderModifier": changes},
    ]
    spec = {"filters": filters, "timeouts": {"request": "10s", "backendRequest": "500ms"}}
    (rule,) = rules(compiled(route("a", spec | {"backendRefs": [{"name": "h2c", "port": 80}]})))
    assert (rule.rewrite_host, rule.rewrite_path.value, rule.mirrors[0][1]) == (
        "inner",
        "/v2",
        0.25,
    )
    assert rule.response_headers == HeaderChanges(set=(("x-a", "1"),), remove=("x-b",))
    assert (rule.request_timeout_s, rule.targets[0].protocol) == (0.5, "h2c")


def setting(name: str, value: str) -> Json:
    changes = {"set": [{"name": name, "value": value}]}
    return {"filters": [{"type": "RequestHeaderModifier", "requestHeaderModifier": changes}]}


@pytest.mark.parametrize(
    ("bad", "named"),
    [
        ({"retry": {"attempts": 2}}, "unsupported field `retry`"),
        ({"filters": [{"type": "ExtensionRef"}]}, "filter ExtensionRef is not supported"),
        ({"filters": [{"type": "CORS", "cors": {"allowOrigins": ["a"]}}]}, "must be an origin"),
        ({"filters": [{"type": "URLRewrite"}]}, "has no settings"),
        (setting("X-A", "1\r\nX-Admin: 1"), "control character"),
        (setting("X-A: 1\r\nX-B", "1"), "is not a header name"),
        (setting("Content-Length", "0"), "cannot be modified"),
        ({"timeouts": {"request": "soon"}}, "invalid duration"),
        ({"backendRefs": "web"}, "in `backendRefs`"),
    ],
)
def test_an_unsupported_rule_is_reported_and_its_requests_fail(bad: Json, named: str) -> None:
    admin = {"matches": [{"path": {"value": "/admin"}}], **TO_WEB, **bad}
    partly = compiled(route("a", TO_WEB, admin))
    assert [(each.match.path, each.status) for each in rules(partly)] == [("/admin", 500), ("/", 0)]
    last = of_route(partly)["conditions"][-1]
    assert (last["type"], last["status"]) == ("PartiallyInvalid", "True")
    assert last["message"].startswith("Dropped Rule: spec.rules[1]")
    assert named in last["message"]
    wholly = compiled(route("a", admin), route("b", day=2))
    assert reasons(of_route(wholly))["Accepted"] == ("False", "UnsupportedValue")
    assert [each.status for each in rules(wholly)] == [500, 0]
    assert of_gateway(wholly)["listeners"][0]["attachedRoutes"] == 1


@pytest.mark.parametrize(
    ("ref", "grants", "reason"),
    [
        ({"name": "gone"}, [], "BackendNotFound"),
        ({"port": 81}, [], "BackendNotFound"),
        ({"kind": "Bucket"}, [], "InvalidKind"),
        ({"name": "external"}, [], "InvalidKind"),
        ({"namespace": "other"}, [], "RefNotPermitted"),
        ({"namespace": "other"}, [grant("GRPCRoute", "Service")], "RefNotPermitted"),
        ({"namespace": "other"}, [grant("HTTPRoute", "Secret")], "RefNotPermitted"),
        ({"namespace": "other"}, [grant("HTTPRoute", "Service", "web-2")], "RefNotPermitted"),
        ({"namespace": "other"}, [grant("HTTPRoute", "Service", "web")], "ResolvedRefs"),
    ],
)
def test_backend_refs_are_resolved(ref: Json, grants: list[Json], reason: str) -> None:
    rule = {"backendRefs": [{"name": "web", "port": 80} | ref]}
    result = compiled(route("a", rule), cluster=FakeCluster(reference_grants=grants))
    assert reasons(of_route(result))["ResolvedRefs"][1] == reason
    assert reasons(of_route(result))["Accepted"][0] == "True"
    assert (rules(result)[0].targets[0].service is not None) == (reason == "ResolvedRefs")


SELECTED = {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"team": "a"}}}}


@pytest.mark.parametrize(
    ("listener", "more", "reason"),
    [
        ({}, {"parent": {"sectionName": "other"}}, "NoMatchingParent"),
        ({}, {"parent": {"sectionName": "http", "port": 81}}, "NoMatchingParent"),
        ({}, {"namespace": "a"}, "NotAllowedByListeners"),
        ({}, {"kind": "TLSRoute"}, "NotAllowedByListeners"),
        ({"allowedRoutes": SELECTED}, {}, "NotAllowedByListeners"),
        ({"allowedRoutes": SELECTED}, {"namespace": "a"}, "Accepted"),
        ({"hostname": "*.a.example"}, {"hostnames": ["a.example"]}, "NoMatchingListenerHostname"),
        ({"hostname": "b.a.example"}, {"hostnames": ["*.example"]}, "Accepted"),
        ({}, {"useDefaultGateways": "All"}, "UnsupportedValue"),
    ],
)
def test_routes_attach_to_matching_listeners(listener: Json, more: Json, reason: str) -> None:
    cluster = FakeCluster(labels={"a": {"team": "a"}})
    result = compiled(route("a", **more), cluster=cluster, listeners=[HTTP | listener])
    assert reasons(of_route(result))["Accepted"][1] == reason
    hostnames = [each.hostname for each in result.ports[0].listeners[0].hosts if each.rules]
    assert hostnames == ([listener.get("hostname", "")] if reason == "Accepted" else [])


def terminating(**ref: str) -> Json:
    return HTTPS | {"tls": {"certificateRefs": [{"name": "tls"} | ref]}}


@pytest.mark.parametrize(
    ("listener", "condition", "reason"),
    [
        ({"name": "tcp", "port": 22, "protocol": "TCP"}, "Accepted", "UnsupportedProtocol"),
        (HTTPS | {"tls": {"options": {"a": "b"}}}, "Accepted", "UnsupportedValue"),
        (HTTPS | {"tls": {"mode": "Passthrough"}}, "Accepted", "UnsupportedValue"),
        (terminating(name="gone"), "ResolvedRefs", "InvalidCertificateRef"),
        (terminating(kind="ConfigMap"), "ResolvedRefs", "InvalidCertificateRef"),
        (terminating(namespace="other"), "ResolvedRefs", "RefNotPermitted"),
    ],
)
def test_invalid_listener_does_not_affect_other_listeners(
    listener: Json, condition: str, reason: str
) -> None:
    result = compiled(listeners=[HTTP, listener])
    good, bad = map(reasons, of_gateway(result)["listeners"])
    assert (bad[condition], bad["Programmed"][0]) == (("False", reason), "False")
    assert good["Programmed"][0] == reasons(of_gateway(result))["Programmed"][0] == "True"
    assert [each.number for each in result.ports] == [80]


@pytest.mark.parametrize(
    ("second", "reason"),
    [
        (HTTP | {"name": "b"}, "HostnameConflict"),
        (terminating() | {"port": 80}, "ProtocolConflict"),
    ],
)
def test_conflicting_listeners_are_all_refused(second: Json, reason: str) -> None:
    result = compiled(listeners=[HTTP, second])
    gateway_status = of_gateway(result)
    assert [reasons(each)["Conflicted"] for each in gateway_status["listeners"]] == [
        ("True", reason)
    ] * 2
    assert (reasons(gateway_status)["Accepted"], result.ports) == (
        ("False", "ListenersNotValid"),
        (),
    )


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"tls": {"frontend": {"default": {"validation": {}}}}}, "Invalid"),
        ({"allowedListeners": {"namespaces": {"from": "All"}}}, "Invalid"),
        ({"addresses": [{"value": "192.0.2.1"}]}, "UnsupportedAddress"),
        ({"infrastructure": {"parametersRef": {"name": "a"}}}, "InvalidParameters"),
    ],
)
def test_a_gateway_with_an_unsupported_setting_serves_nothing(spec: Json, reason: str) -> None:
    result = compiled(route("a"), **spec)
    assert (reasons(of_gateway(result))["Accepted"], result.ports) == (("False", reason), ())


def test_https_and_tls_passthrough_share_a_port() -> None:
    passing = {"name": "tls", "port": 443, "protocol": "TLS", "tls": {"mode": "Passthrough"}}
    stream = route("db", kind="TLSRoute", hostnames=["db.example"])
    (port,) = compiled(stream, listeners=[terminating(), passing | {"hostname": "*.example"}]).ports
    https, tls = port.listeners
    assert (port.is_tls, https.certificates, tls.certificates) == (True, (("", CERTIFICATE),), ())
    assert [(x, y[0].service.name) for x, y in tls.passthrough] == [("db.example", "web")]


def test_a_port_that_cannot_be_bound_is_reported_on_its_listener() -> None:
    published = Published(address="10.96.240.1", unbound={80: "address already in use"})
    (listener,) = gateway.gateway_status(compiled(), published)["listeners"]
    assert reasons(listener)["Accepted"] == ("False", "PortUnavailable")


def test_route_status_keeps_other_controllers_entries_and_transition_times() -> None:
    route_status = of_route(compiled(route("a")))
    foreign_entry = {
        "controllerName": "traefik.io/gateway-controller",
        "parentRef": {"name": "other"},
    }
    stale = {"controllerName": CONTROLLER, "parentRef": {"name": "deleted"}}
    first = status.parents_patch({"parents": [stale, foreign_entry]}, [route_status], EARLIER)
    assert [each["parentRef"]["name"] for each in first["parents"]] == ["other", "main"]
    assert status.parents_patch(first, [route_status], NOW) == {}
    broken = of_route(compiled(route("a", {"backendRefs": [{"name": "gone", "port": 80}]})))
    _, changed = status.parents_patch(first, [broken], NOW)["parents"]
    assert [each["lastTransitionTime"][:10] for each in changed["conditions"]] == [
        "2026-01-01",
        "2026-01-02",
    ]
    assert status.parents_patch(first, [], NOW) == {"parents": [foreign_entry]}


def test_gateway_status_is_written_once() -> None:
    desired = of_gateway(compiled(route("a")))
    assert status.status_patch(status.status_patch({}, desired, EARLIER), desired, NOW) == {}


def test_every_gateway_name_gives_a_distinct_valid_service_name() -> None:
    service_names = {service_name(each) for each in ("a-b", "a.b", "1a", "a" * 253, "a" * 252)}
    assert len(service_names) == 5
    assert not any(map(names.dns1035_label_errors, service_names))


LARGE = {"name": "a", "type": "RegularExpression", "value": ".*a.{1000}b"}


@pytest.mark.parametrize(
    "bad",
    [
        {"path": {"type": "RegularExpression", "value": "/(?!a)"}},
        {"path": {"type": "RegularExpression", "value": LARGE["value"]}},
        {"headers": [LARGE]},
        {"queryParams": [LARGE]},
        {"headers": [LARGE | {"name": f"h{x}", "value": "a"} for x in range(REGEXES_MAX + 1)]},
        "text",
    ],
)
def test_rule_with_an_invalid_match_returns_500_for_its_valid_matches(bad: object) -> None:
    admin = {"matches": [bad, {"path": {"value": "/admin"}}], **TO_WEB}
    route_rules = rules(compiled(route("a", TO_WEB, admin)))
    assert [(each.match.path, each.status) for each in route_rules] == [("/admin", 500), ("/", 0)]


def test_unexpected_error_disables_only_the_affected_rule_or_gateway() -> None:
    result = compiled(route("a", {"backendRefs": [{"name": "crash", "port": 80}]}, TO_WEB))
    assert [each.status for each in rules(result)] == [500, 0]
    assert "RuntimeError" in of_route(result)["conditions"][-1]["message"]
    result = compiled(listeners=[HTTPS | {"tls": {"certificateRefs": [{"name": "crash"}]}}])
    accepted = of_gateway(result)["conditions"][0]
    assert (result.ports, accepted["status"]) == ((), "False")
    assert "RuntimeError" in accepted["message"]


def test_gateway_cannot_propagate_the_publish_annotation() -> None:
    result = compiled(infrastructure={"annotations": {"pybernetes.io/publish": "9000:80"}})
    assert (reasons(of_gateway(result))["Accepted"], result.ports) == (("False", "Invalid"), ())


def test_cors_filter_becomes_the_policy_of_its_rule() -> None:
    spec = {"allowOrigins": ["https://*.A.org:443"], "allowMethods": ["GET", "PUT"]}
    (rule,) = rules(compiled(route("a", TO_WEB | {"filters": [{"type": "CORS", "cors": spec}]})))
    cors = rule.policy.cors
    assert (cors.origins, cors.methods) == (("https://*.a.org",), "GET, PUT")
    assert (cors.allows_credentials, cors.max_age_s) == (False, 5)
    assert list(gateway.FEATURES) == sorted({*gateway.FEATURES, "HTTPRouteCORS"})
