"""RuntimeClasses: the handlers that a node reports, and pods with an unknown handler."""

from collections.abc import Iterator

import pytest

from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.waiting import until


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as started:
        yield started


def runtime_class(name: str, handler: str) -> Json:
    return {
        "apiVersion": "node.k8s.io/v1",
        "kind": "RuntimeClass",
        "metadata": {"name": name},
        "handler": handler,
    }


def pod(name: str) -> Json:
    spec = {"runtimeClassName": name, "containers": [{"name": "main", "image": "web:1"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_pod_runs_only_if_the_node_has_its_runtime_handler(pyb: Pyb) -> None:
    [node] = pyb.list(Node)
    assert [each.name for each in node.status.runtime_handlers] == ["", "fake"]
    for name, handler in (("known", "fake"), ("unknown", "gvisor")):
        pyb.apply(runtime_class(name, handler))
        pyb.apply(pod(name))
    pyb.wait(Pod, "known", "Ready")
    assert until(lambda: messages(pyb, "unknown")) == {
        "Failed to create pod sandbox: failed to get sandbox runtime: no runtime for"
        ' "gvisor" is configured'
    }
    assert pyb.get(Pod, "unknown").status.phase == "Pending"


def messages(pyb: Pyb, pod: str) -> set[str]:
    return {
        each.message
        for each in pyb.list(Event)
        if each.involved_object.name == pod and each.reason == "FailedCreatePodSandBox"
    }
