"""Pods created from the template cache equal pods created through the normal path."""

from typing import Any

import pytest

from tests.support.apiserver_process import ApiServerProcess, running_apiserver

INSTANCE_FIELDS = ("name", "uid", "resourceVersion", "creationTimestamp", "managedFields")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """An API server with ServiceAccount admission enabled."""
    directory = tmp_path_factory.mktemp("templated")
    with running_apiserver(directory, "pybernetes", with_accounts=True) as running:
        account(running)
        yield running


def account(server: ApiServerProcess, **rest: Any) -> None:
    path = "/api/v1/namespaces/default/serviceaccounts"
    body = {"metadata": {"name": "default"}, **rest}
    status, _ = server.request("POST", path, body)
    if status == 409:
        status, response = server.request("PUT", f"{path}/default", body)
        assert status == 200, response


def create(server: ApiServerProcess, fails: int = 0, **metadata: Any) -> Any:
    container = {"name": "app", "image": "app:1", "resources": {"limits": {"memory": "1Gi"}}}
    body = {"metadata": {"labels": {"app": "web"}, **metadata}, "spec": {"containers": [container]}}
    status, response = server.request("POST", "/api/v1/namespaces/default/pods", body)
    assert status == (fails or 201), response
    return response


def common(pod: Any) -> Any:
    """Return a pod without its per-instance metadata."""
    metadata = {key: value for key, value in pod["metadata"].items() if key not in INSTANCE_FIELDS}
    fields = [entry["fieldsV1"] for entry in pod["metadata"]["managedFields"]]
    return {**pod, "metadata": metadata, "fields": fields}


def test_cached_template_equals_normal_create(server: ApiServerProcess) -> None:
    first, second, third = (create(server, name=f"web-{n}") for n in range(3))
    dotted = create(server, name="web.dotted")  # causes a warning, so it bypasses the cache
    assert common(first) == common(second) == common(third) == common(dotted)
    assert [pod["metadata"]["name"] for pod in (first, second, third)] == [
        "web-0",
        "web-1",
        "web-2",
    ]
    assert len({pod["metadata"]["uid"] for pod in (first, second, third)}) == 3
    _, stored = server.request("GET", "/api/v1/namespaces/default/pods/web-2")
    assert stored == third


def test_generated_names_are_unique_and_bad_names_are_rejected(server: ApiServerProcess) -> None:
    pods = [create(server, generateName="made-") for _ in range(5)]
    assert len({pod["metadata"]["name"] for pod in pods}) == 5
    assert all(pod["metadata"]["name"].startswith("made-") for pod in pods)
    create(server, name="taken")
    assert create(server, fails=409, name="taken")["reason"] == "AlreadyExists"
    assert create(server, fails=422, name="Taken!")["reason"] == "Invalid"


def test_service_account_changes_apply_to_cached_templates(server: ApiServerProcess) -> None:
    before = [create(server, name=f"before-{n}") for n in range(3)]
    account(server, imagePullSecrets=[{"name": "registry"}])
    after = [create(server, name=f"after-{n}") for n in range(3)]
    assert [pod["spec"].get("imagePullSecrets") for pod in before] == [None] * 3
    assert [pod["spec"].get("imagePullSecrets") for pod in after] == [[{"name": "registry"}]] * 3
