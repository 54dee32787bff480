"""The extension-apiserver-authentication ConfigMap is published and reconciled."""

import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from pybernetes.cluster.pki import issuer
from tests.support.apiserver_process import ApiServerProcess, running_apiserver

CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"
PATH = f"{CONFIG_MAPS}/extension-apiserver-authentication"
WITHIN_S = 10


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        yield server


def until(api: ApiServerProcess, is_right: Callable[[dict[str, str]], bool]) -> dict[str, str]:
    """Watch the ConfigMap until its data satisfies the predicate, and return the data."""
    selector = "fieldSelector=metadata.name=extension-apiserver-authentication"
    with api.watch(f"{CONFIG_MAPS}?watch=1&{selector}", timeout_s=WITHIN_S) as events:
        for kind, found in events:
            if kind != "DELETED" and is_right(found["data"]):
                data: dict[str, str] = found["data"]
                return data
    raise AssertionError("the watch has ended")


def test_authorities_and_headers_are_published_and_kept(
    api: ApiServerProcess, tmp_path: Any
) -> None:
    ours = (api.pki / "ca.crt").read_text()
    published = until(api, lambda data: data.get("client-ca-file") == ours)
    assert published == {
        "client-ca-file": ours,
        "requestheader-allowed-names": '["kube-apiserver"]',
        "requestheader-client-ca-file": ours,
        "requestheader-extra-headers-prefix": '["X-Remote-Extra-"]',
        "requestheader-group-headers": '["X-Remote-Group"]',
        "requestheader-username-headers": '["X-Remote-User"]',
    }
    assert api.request("DELETE", PATH)[0] == 200
    assert until(api, bool) == published

    other = issuer.make_ca(tmp_path).file.read_text()
    patch = {"data": {"client-ca-file": other, "requestheader-group-headers": "nonsense"}}
    headers = {"Content-Type": "application/merge-patch+json"}
    assert api.request("PATCH", PATH, patch, headers=headers)[0] == 200
    assert until(api, lambda data: data["client-ca-file"] == other + ours) == {
        **published,
        "client-ca-file": other + ours,
    }


def test_nothing_is_written_while_it_is_right(api: ApiServerProcess) -> None:
    until(api, lambda data: "client-ca-file" in data)
    versions = set()
    for _ in range(2):
        versions.add(api.request("GET", PATH)[1]["metadata"]["resourceVersion"])
        time.sleep(0.5)  # the absence of a write has no event to wait for
    assert len(versions) == 1


def test_a_role_lets_extension_servers_read_it(api: ApiServerProcess) -> None:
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
