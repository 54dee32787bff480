"""Ingresses that are not served as they are written, Gateways and routes."""

import msgspec
import pytest

from pybernetes.contracts.ingress_annotations import NGINX
from pybernetes.diagnosis.core import gateway_objects, ingress_problems
from pybernetes.diagnosis.core.snapshot import SecretContent
from pybernetes.machinery.resource import Resource
from pybernetes.services.proxy.core.gateway.model import Certificate
from pybernetes.services.proxy.core.routes.references import TlsSecret
from tests.support.scenes import OLD_S, Scene, ago, brief, condition, crashing, tree

TLS = [{"secretName": "cert"}]
CLIENT_CERTIFICATES = {"annotations": {NGINX + "auth-tls-secret": "shop/ca"}}
ACCEPTED = [condition("Accepted", "True"), condition("ResolvedRefs", "True")]


@pytest.fixture
def scene() -> Scene:
    scene = Scene()
    scene.pod("web")
    scene.service("web")
    return scene


@pytest.mark.parametrize(
    ("name", "value"),
    [("auth-tls-secret", "shop/ca"), ("proxy-body-size", "huge")],
)
def test_a_closed_ingress_is_reported_without_its_event_and_until_it_is_corrected(
    scene, name, value
):
    ingress = scene.ingress("front", "web", meta={"annotations": {NGINX + name: value}})
    [finding] = scene.everything()
    assert (finding.severity, [each.name for each in finding.chain]) == ("error", ["front"])
    assert name in finding.evidence[0]
    scene.event(ingress, finding.reason, finding.evidence[0], count=1)
    assert scene.explain(ingress) == scene.everything() == [finding]
    assert scene.explain(scene.ingress("front", "web")) == scene.everything() == []


def test_an_ignored_annotation_is_reported_only_for_a_named_ingress(scene):
    ingress = scene.ingress("front", "web", meta={"annotations": {NGINX + "no-such-option": "1"}})
    assert scene.everything() == []
    assert brief(scene.explain(ingress)) == ["warning IgnoredAnnotation Ingress/front"]


@pytest.mark.parametrize(
    ("name", "ranges", "is_refused"),
    [
        ("whitelist", "10.0.0.0/8, ::1", True),
        ("allowlist", "10.0.0.0/8,127.0.0.1", False),
        ("denylist", "127.0.0.0/8", True),
        ("denylist", "10.0.0.0/8", False),
    ],
)
def test_a_source_range_that_refuses_localhost_is_named(scene, name, ranges, is_refused):
    annotations = {f"{NGINX}{name}-source-range": ranges}
    findings = scene.explain(scene.ingress("front", "web", meta={"annotations": annotations}))
    assert ("SourceRefused" in [each.reason for each in findings]) == is_refused


def test_the_annotations_of_another_controllers_ingress_are_not_judged(scene):
    scene.add("IngressClass", "nginx", spec={"controller": "k8s.io/ingress-nginx"})
    scene.ingress("front", "web", meta=CLIENT_CERTIFICATES, ingressClassName="nginx", tls=TLS)
    assert (scene.everything(), ingress_problems.secrets_used(scene.snapshot)) == ([], [])


def test_a_tls_secret_is_reported_until_it_is_usable(scene):
    ingress = scene.ingress("front", "web", tls=TLS)
    scene.event(ingress, "InvalidSecret", "Secret shop/cert not found", count=1)
    assert ingress_problems.secrets_used(scene.snapshot) == [("shop", "cert")]
    scene.snapshot.secrets = {
        ("shop", "cert"): SecretContent(tls_error="Secret shop/cert does not exist")
    }
    assert brief(scene.everything()) == ["error InvalidSecret Ingress/front"]
    scene.snapshot.secrets = {
        ("shop", "cert"): SecretContent(certificate=TlsSecret(Certificate(chain=b"c", key=b"k")))
    }
    assert scene.everything() == []


def test_the_secret_of_basic_auth_is_checked_once_it_is_read(scene):
    annotations = {NGINX + "auth-type": "basic", NGINX + "auth-secret": "users"}
    scene.ingress("front", "web", meta={"annotations": annotations})
    assert ingress_problems.secrets_used(scene.snapshot) == [("shop", "users")]
    assert scene.everything() == []
    scene.snapshot.secrets = {("shop", "users"): SecretContent(data={"wrong-key": b""})}
    assert brief(scene.everything()) == ["error InvalidSecret Ingress/front"]


@pytest.mark.parametrize("unreadable", [(), ("Service",)])
def test_the_service_of_external_auth_is_missing_only_if_services_were_read(unreadable):
    scene = Scene(*unreadable)
    scene.service("web", selector={})
    scene.ingress("front", "web", meta={"annotations": {NGINX + "auth-url": "http://a.sso.svc/"}})
    assert len(scene.everything()) == (0 if unreadable else 1)


def test_only_the_event_tells_about_a_secret_that_cannot_be_read(scene):
    ingress = scene.ingress("front", "web", tls=TLS)
    scene.snapshot.secrets_not_fetched = {("shop", "cert")}
    assert scene.everything() == []
    scene.event(ingress, "InvalidSecret", "Secret shop/cert not found", count=1)
    assert brief(scene.everything()) == ["warning InvalidSecret Ingress/front"]


def test_a_conflict_is_reported_until_the_older_ingress_is_deleted(scene):
    older = scene.ingress("a", "web")
    scene.event(scene.ingress("b", "web"), "Conflict", "*/ is served by the older", count=1)
    assert brief(scene.everything()) == ["warning Conflict Ingress/b"]
    scene.snapshot.remove(older)
    assert scene.everything() == []


def add(scene: Scene, kind: str, name: str, age: int = OLD_S, **fields):
    resource = Resource(gateway_objects.GROUP, "v1", kind, f"{kind.lower()}s", True)
    metadata = {"generation": 2, "creationTimestamp": ago(age)}
    obj = tree(kind, name, namespace="shop", metadata=metadata, **fields)
    scene.snapshot.put(typed := msgspec.convert(obj, gateway_objects.kind_of(resource)))
    scene.snapshot.mark_read(type(typed))
    return typed


def route(scene: Scene, conditions=ACCEPTED, gateway: str = "edge", age: int = OLD_S):
    spec = {"parentRefs": [{"name": gateway}], "rules": [{"backendRefs": [{"name": "web"}]}]}
    parents = [{"conditions": conditions}] if conditions else []
    return add(scene, "HTTPRoute", "api", age, spec=spec, status={"parents": parents})


def test_a_backend_without_replicas_is_one_finding_for_all_its_routes():
    scene = Scene()
    scene.deployment("web", 0)
    scene.service("web")
    api = route(scene)
    ingress = scene.ingress("front", "web")
    [finding] = scene.everything()
    assert brief([finding]) == ["error NoReplicas HTTPRoute/api Service/web Deployment/web"]
    assert [each.name for each in finding.also_affects] == ["front"]
    assert [scene.explain(each)[0].summary for each in (api, ingress)] == [finding.summary] * 2


UNRESOLVED = condition("ResolvedRefs", "False", "BackendNotFound", "no such Service")


@pytest.mark.parametrize(
    ("conditions", "expected"),
    [
        (ACCEPTED, ""),
        ([UNRESOLVED], "error BackendNotFound"),
        ([UNRESOLVED | {"observedGeneration": 1}], ""),
        ([condition("Accepted", "False", "NoMatchingParent")], "error NoMatchingParent"),
        ([condition("PartiallyInvalid", "True", "UnsupportedValue")], "error UnsupportedValue"),
        ([], "warning NotAccepted"),
        ([1, {"type": 2}], ""),
    ],
)
def test_the_conditions_of_a_route_are_reported(scene, conditions, expected):
    api = route(scene, conditions)
    assert brief(scene.everything()) == [f"{expected} HTTPRoute/api"] * bool(expected)
    assert scene.explain(api) == scene.everything()


def test_a_new_route_and_a_new_gateway_get_time(scene):
    add(
        scene,
        "Gateway",
        "edge",
        30,
        status={"conditions": [condition("Accepted", "Unknown", "Pending")]},
    )
    route(scene, [], age=30)
    assert scene.everything() == []
    assert brief(scene.everything(later=30)) == ["error Pending HTTPRoute/api Gateway/edge"]


def test_a_route_leads_to_its_missing_gateway_and_its_failing_pods(scene):
    add(scene, "Gateway", "other")
    scene.pod("web", crashing())
    assert sorted(brief(scene.explain(route(scene, [])))) == [
        "error CrashLoopBackOff HTTPRoute/api Service/web Pod/web",
        "error GatewayNotFound HTTPRoute/api Gateway/edge",
    ]


def test_a_listener_is_reported_once_and_instead_of_its_gateway(scene):
    unprogrammed = condition("Programmed", "False", "Invalid")
    conditions = [unprogrammed, condition("ResolvedRefs", "False", "InvalidCertificateRef")]
    listeners = [{"name": "https", "conditions": conditions}]
    add(scene, "Gateway", "edge", status={"conditions": [unprogrammed], "listeners": listeners})
    assert [each.summary for each in scene.everything()] == [
        'Condition ResolvedRefs of listener "https" of Gateway "edge" is False.'
    ]
