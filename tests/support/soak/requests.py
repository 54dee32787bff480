"""The soak test's activities that involve no pod: refused requests, and CRD and namespace churn."""

import os
from contextlib import closing

from tests.support import custom_resources
from tests.support.custom_resources import DEFINITIONS
from tests.support.typed_client import rpc_error
from tests.support.waiting import until

from .api import CORE, PODS, Api

CONFIG_MAPS = f"{CORE}/configmaps"
BODY_VALUE_BYTES = 1 << 20
HEADER_VALUE_BYTES = 4 << 10
AGGREGATED_DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


def send_refused(api: Api) -> None:
    """Send invalid, forbidden and unauthenticated requests. No value is ever sent twice."""
    container = {"name": "main", "image": "none", "resources": {"limits": {_text(): "1"}}}
    for status, method, path, body in (
        (422, "POST", CONFIG_MAPS, {"metadata": {"name": "a", "labels": {"a": _large()}}}),
        (422, "POST", PODS, {"metadata": {"name": "a"}, "spec": {"containers": [container]}}),
        (400, "GET", f"{PODS}?labelSelector=a={_text()}", None),
        (404, "GET", f"/apis/{_text()}/v1/things", None),
    ):
        _expect(status, api.request(method, path, body)[0])
    _expect(403, api.request("GET", PODS, Impersonate_User=_text())[0])
    with closing(api.connect(with_certificate=False)) as connection:
        connection.request("GET", PODS, headers={"Authorization": f"Bearer {_text()}"})
        with connection.getresponse() as response:
            _expect(401, response.status)
    pods = ("core.v1.Pods/List", {"namespace": "default"})
    invalid = {"metadata": {"namespace": "default", "name": "a", "labels": {"a": _large()}}}
    with api.grpc() as client:
        _expect("INVALID_ARGUMENT", rpc_error(client, "core.v1.ConfigMaps/Create", invalid)[0])
        _expect("PERMISSION_DENIED", rpc_error(client, *pods, impersonate_user=_text(64))[0])
    with api.grpc(with_certificate=False) as client:
        _expect("UNAUTHENTICATED", rpc_error(client, *pods, authorization=f"Bearer {_text()}")[0])


def churn(api: Api) -> None:
    """Create a namespace and a CRD with new names, discover and use the CRD, and delete both."""
    name = f"churn-{_text(8)}"
    group = f"{name}.example.com"
    namespace = api.create("/api/v1/namespaces", {"metadata": {"name": name}})
    crd = api.create(DEFINITIONS, custom_resources.definition("things", group=group))
    things = f"/apis/{group}/v1/namespaces/{name}/things"

    def is_discovered() -> bool:
        groups = api.send("GET", "/apis", Accept=AGGREGATED_DISCOVERY)["items"]
        return any(each["metadata"]["name"] == group for each in groups)

    until(is_discovered, what=f"the discovery of {group}")
    until(lambda: api.request("GET", things)[0], 200, what=things)
    until(lambda: f"apis/{group}/v1" in api.get("/openapi/v3")["paths"], what="OpenAPI v3")
    assert api.get(f"/openapi/v3/apis/{group}/v1")["paths"]
    assert any(group in path for path in api.get("/openapi/v2")["paths"])
    api.create(things, custom_resources.resource("Thing", "one", group=group))
    api.create(f"{namespace}/configmaps", {"metadata": {"name": "one"}})
    api.abandon(f"{things}?watch=true")
    api.delete(namespace)
    api.delete(crd)
    until(is_discovered, expected=False, what=f"the removal of {group} from discovery")


def _expect(expected: object, status: object) -> None:
    assert status == expected, f"a request got {status} instead of {expected}"


def _text(size_bytes: int = HEADER_VALUE_BYTES) -> str:
    return os.urandom(size_bytes // 2).hex()


def _large() -> str:
    return _text(BODY_VALUE_BYTES)
