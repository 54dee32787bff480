"""An operator written with kopf works on a live API server as on any Kubernetes."""

import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.testing.ports import free_port
from tests.support.apiserver_process import ApiServerProcess
from tests.support.custom_resources import GROUP, define, resource, version
from tests.support.waiting import until

OPERATOR = Path(__file__).parent / "kopf_operator.py"
NAMESPACE = "operated"
STOP_TIMEOUT_S = 20
MAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"


@pytest.fixture(scope="module")
def with_operator(
    kube: ApiServerProcess, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    """The API server, with the operator running in one namespace."""
    create(kube, "/api/v1/namespaces", "Namespace", NAMESPACE)
    define(kube, "robots", version(subresources={"status": {}}))
    directory = tmp_path_factory.mktemp("kopf")
    script = Path(shutil.copy(OPERATOR, directory))
    issue(make_ca(directory), "webhook", (), ["127.0.0.1"], directory)
    port = free_port()
    command = [
        *(sys.executable, "-m", "kopf", "run", "--standalone", f"--namespace={NAMESPACE}"),
        f"--liveness=http://127.0.0.1:{port}/healthz",
        str(script),
    ]
    log = directory / "log"
    with log.open("wb") as output:
        operator = subprocess.Popen(
            command,
            env=kube.environment() | {"WEBHOOK_PKI": str(directory)},
            cwd=directory,
            stdout=output,
            stderr=output,
        )
    try:
        yield kube
        assert operator.poll() is None, log.read_text()
    finally:
        operator.terminate()
        operator.wait(STOP_TIMEOUT_S)
    assert "Traceback" not in log.read_text()


def create(server: ApiServerProcess, path: str, kind: str, name: str, **fields: Any) -> Any:
    metadata = {"name": name, "labels": {"managed": "yes"}}
    status, created = server.request("POST", path, {"kind": kind, "metadata": metadata, **fields})
    assert status == 201, created
    return created


def annotation(server: ApiServerProcess, path: str, key: str) -> Callable[[], Any]:
    return lambda: server.request("GET", path)[1]["metadata"].get("annotations", {}).get(key)


def test_create_handler_runs_once_and_a_finalizer_is_added(
    with_operator: ApiServerProcess,
) -> None:
    create(with_operator, MAPS, "ConfigMap", "one", data={"colour": "red"})
    until(annotation(with_operator, f"{MAPS}/one", "kopf.zalando.org/last-handled-configuration"))
    _, obj = with_operator.request("GET", f"{MAPS}/one")
    assert obj["metadata"]["finalizers"] == ["kopf.zalando.org/KopfFinalizerMarker"]
    assert any(event["message"] == "hello one" for event in until(events(with_operator, "one")))


def events(server: ApiServerProcess, name: str) -> Callable[[], Any]:
    """Return a function that lists the events that the operator posted about an object."""
    selector = f"fieldSelector=involvedObject.name={name}"
    path = f"/api/v1/namespaces/{NAMESPACE}/events?{selector}"
    return lambda: server.request("GET", path)[1]["items"]


def test_a_changed_field_is_handled_with_its_old_and_new_value(
    with_operator: ApiServerProcess,
) -> None:
    create(with_operator, MAPS, "ConfigMap", "two", data={"colour": "red"})
    until(annotation(with_operator, f"{MAPS}/two", "kopf.zalando.org/last-handled-configuration"))
    with_operator.request(
        "PATCH",
        f"{MAPS}/two",
        {"data": {"colour": "blue"}},
        headers={"Content-Type": "application/merge-patch+json"},
    )
    assert until(annotation(with_operator, f"{MAPS}/two", "colours")) == "red-blue"


def test_deletion_completes_after_the_delete_handler(with_operator: ApiServerProcess) -> None:
    create(with_operator, MAPS, "ConfigMap", "three", data={"colour": "red"})
    until(annotation(with_operator, f"{MAPS}/three", "kopf.zalando.org/last-handled-configuration"))
    status, response = with_operator.request("DELETE", f"{MAPS}/three")
    assert (status, response["metadata"].get("deletionTimestamp") is not None) == (200, True)
    until(lambda: with_operator.request("GET", f"{MAPS}/three")[0] == 404)
    messages = until(lambda: {each["message"] for each in events(with_operator, "three")()})
    assert "hello three" in messages
    until(lambda: "goodbye three" in {each["message"] for each in events(with_operator, "three")()})


def test_timers_and_daemons_work_on_other_kinds(with_operator: ApiServerProcess) -> None:
    pod = {"containers": [{"name": "main", "image": "nginx:1"}]}
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod}
    path = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
    spec = {"selector": {"matchLabels": labels}, "template": template}
    create(with_operator, path, "Deployment", "web", spec=spec)
    services = f"/api/v1/namespaces/{NAMESPACE}/services"
    create(with_operator, services, "Service", "front", spec={"ports": [{"port": 80}]})
    assert until(annotation(with_operator, f"{services}/front", "followed")) == "yes"
    ticks = annotation(with_operator, f"{path}/web", "ticks")
    until(lambda: int(ticks() or "0") >= 2)


def test_custom_resource_handlers_update_the_status(with_operator: ApiServerProcess) -> None:
    path = f"/apis/{GROUP}/v1/namespaces/{NAMESPACE}/robots"
    status, created = with_operator.request("POST", path, resource("Robot", "one", arms=2))
    assert status == 201, created

    def arms() -> Any:
        return with_operator.request("GET", f"{path}/one")[1].get("status", {}).get("arms")

    until(lambda: arms() == 2)
    with_operator.request(
        "PATCH",
        f"{path}/one",
        {"spec": {"arms": 3}},
        headers={"Content-Type": "application/merge-patch+json"},
    )
    until(lambda: arms() == 3)
    obj = with_operator.request("GET", f"{path}/one")[1]
    assert obj["status"]["assembled"] == {"message": "assembled"}
    with_operator.request("DELETE", f"{path}/one")
    until(lambda: with_operator.request("GET", f"{path}/one")[0] == 404)


def test_admission_handlers_mutate_and_deny(with_operator: ApiServerProcess) -> None:
    secrets = f"/api/v1/namespaces/{NAMESPACE}/secrets"
    group = "/apis/admissionregistration.k8s.io/v1"
    for kind in ("validating", "mutating"):
        path = f"{group}/{kind}webhookconfigurations/auto.kopf.dev"
        until(lambda path=path: with_operator.request("GET", path)[1].get("webhooks"))
    created = create(with_operator, secrets, "Secret", "good")
    assert created["metadata"]["annotations"] == {"completed": "yes"}
    bad = {"kind": "Secret", "metadata": {"name": "bad", "labels": {"managed": "yes"}}}
    status, error = with_operator.request("POST", secrets, bad)
    assert (status, error["code"]) == (429, 429)
    assert error["message"].endswith("denied the request: bad names are not allowed")
