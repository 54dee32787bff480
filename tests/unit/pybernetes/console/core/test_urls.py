"""The URLs of Ingresses and routes."""

import msgspec
import pytest

from pybernetes.console.core import urls
from pybernetes.contracts.ingress_ports import LOCALHOST_PORTS
from pybernetes.diagnosis.core.gateway_objects import GROUP, kind_of
from pybernetes.machinery.resource import Resource
from tests.support.console_objects import model_of
from tests.support.scenes import tree, typed


def service(name: str, namespace: str) -> dict:
    annotations = {LOCALHOST_PORTS: "80=8080,443=8443"}
    return tree("Service", name, namespace=namespace, metadata={"annotations": annotations})


@pytest.mark.parametrize(
    ("host", "path", "expected"),
    [
        ("shop.localhost", "/cart", ["http://shop.localhost:8080/cart"]),
        ("a.secure.localhost", "/api(/|$)(.*)", ["https://a.secure.localhost:8443/"]),
        ("shop.example.com", "", ["http://shop.example.com/"]),
        ("", "/", ["http://localhost:8080/"]),
        ("*.localhost", "/", []),
        ("javascript:alert(1)//", "/", []),
    ],
)
def test_an_ingress_has_the_urls_that_work_on_the_host(host, path, expected):
    snapshot = model_of(service("pybernetes-ingress", "kube-system")).snapshot
    rules = [{"host": host, "http": {"paths": [{"path": path}]}}]
    ingress = tree(
        "Ingress", "a", spec={"rules": rules, "tls": [{"hosts": ["*.secure.localhost"]}]}
    )
    assert urls.of(snapshot, typed(ingress)) == expected


def test_a_route_has_a_url_for_each_http_listener():
    def custom(kind: str, **spec):
        resource = Resource(GROUP, "v1", kind, f"{kind.lower()}s", True)
        return msgspec.convert(tree(kind, "edge", spec=spec), kind_of(resource))

    snapshot = model_of(service("edge-pybernetes", "default")).snapshot
    ports = {"HTTP": 80, "HTTPS": 443, "TCP": 5432}
    snapshot.put(custom("Gateway", listeners=[{"protocol": x, "port": ports[x]} for x in ports]))
    route = custom("HTTPRoute", parentRefs=[{"name": "edge"}], hostnames=["a.localhost"])
    assert urls.of(snapshot, route) == ["http://a.localhost:8080/", "https://a.localhost:8443/"]
