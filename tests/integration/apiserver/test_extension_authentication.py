"""The extension-apiserver-authentication ConfigMap is published and reconciled."""

import time
from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.cluster.pki import issuer
from tests.support.apiserver_process import ApiServerProcess

pytestmark = pytest.mark.quick

CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"
PATH = f"{CONFIG_MAPS}/extension-apiserver-authentication"
TIMEOUT_S = 10


def wait_for_data(
    api: ApiServerProcess, predicate: Callable[[dict[str, str]], bool]
) -> dict[str, str]:
    """Watch the ConfigMap until its data satisfies the predicate, and return the data."""
    selector = "fieldSelector=metadata.name=extension-apiserver-authentication"
    with api.watch(f"{CONFIG_MAPS}?watch=1&{selector}", timeout_s=TIMEOUT_S) as events:
        for kind, obj in events:
            if kind != "DELETED" and predicate(obj["data"]):
                data: dict[str, str] = obj["data"]
                return data
    raise AssertionError("the watch has ended")


def test_cas_and_request_headers_are_published_and_restored(
    api: ApiServerProcess, tmp_path: Any
) -> None:
    cluster_ca = (api.pki / "ca.crt").read_text()
    published = wait_for_data(api, lambda data: data.get("client-ca-file") == cluster_ca)
    assert published == {
        "client-ca-file": cluster_ca,
        "requestheader-allowed-names": '["kube-apiserver"]',
        "requestheader-client-ca-file": cluster_ca,
        "requestheader-extra-headers-prefix": '["X-Remote-Extra-"]',
        "requestheader-group-headers": '["X-Remote-Group"]',
        "requestheader-username-headers": '["X-Remote-User"]',
    }
    assert api.request("DELETE", PATH)[0] == 200
    assert wait_for_data(api, bool) == published

    other_ca = issuer.make_ca(tmp_path).file.read_text()
    patch = {"data": {"client-ca-file": other_ca, "requestheader-group-headers": "nonsense"}}
    headers = {"Content-Type": "application/merge-patch+json"}
    assert api.request("PATCH", PATH, patch, headers=headers)[0] == 200
    assert wait_for_data(api, lambda data: data["client-ca-file"] == other_ca + cluster_ca) == {
        **published,
        "client-ca-file": other_ca + cluster_ca,
    }


def test_up_to_date_config_map_is_not_rewritten(api: ApiServerProcess) -> None:
    wait_for_data(api, lambda data: "client-ca-file" in data)
    versions = set()
    for _ in range(2):
        versions.add(api.request("GET", PATH)[1]["metadata"]["resourceVersion"])
        time.sleep(0.5)  # the absence of a write has no event to wait for
    assert len(versions) == 1


def test_reader_role_grants_access_to_the_config_map(api: ApiServerProcess) -> None:
    role = "rolebindings/system::extension-apiserver-authentication-reader"
    path = "/apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/"
    _, binding = api.request("GET", path + role)
    _, reader = api.request("GET", f"{path}roles/{binding['roleRef']['name']}")
    assert reader["rules"] == [
        {
            "apiGroups": [""],
            "resourceNames": ["extension-apiserver-authentication"],
            "resources": ["configmaps"],
            "verbs": ["get", "list", "watch"],
        }
    ]
