"""The limits of an Ingress's requests."""

import msgspec
import pytest

from pybernetes.api.networking_v1 import Ingress
from pybernetes.services.proxy.core.routes.ingress import compile_ingress
from tests.support.routes import FakeCluster, ingress


@pytest.mark.parametrize(
    ("class_name", "nginx", "expected"),
    [
        ("nginx", {}, (1 << 20, 60, 60)),
        ("nginx", {"proxy-body-size": "0", "proxy-read-timeout": "600"}, (0, 600, 60)),
        ("pybernetes", {}, (0, 0, 0)),
    ],
)
def test_only_the_class_nginx_has_the_default_limits_of_ingress_nginx(
    class_name, nginx, expected
) -> None:
    tree = ingress("web", "shop.example", nginx=nginx)
    tree["spec"]["ingressClassName"] = class_name
    (entry,) = compile_ingress(msgspec.convert(tree, Ingress), FakeCluster()).entries
    rule = entry.over_http
    assert (rule.body_bytes_max, rule.read_timeout_s, rule.send_timeout_s) == expected
