"""ReplicationControllers, and the ReplicaFailure condition when pod creation is rejected."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Pod, ReplicationController
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as started:
        yield started


def workload(kind: str, api_version: str, selector: Json) -> Json:
    """Return a workload of two pods whose ServiceAccount does not exist yet."""
    spec = {"serviceAccountName": "late", "containers": [{"name": "main", "image": "any"}]}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": spec}
    return {
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {"name": "web"},
        "spec": {"replicas": 2, "selector": selector, "template": template},
    }


def failure(controller: Any) -> Any:
    matching = (each for each in controller.status.conditions if each.type == "ReplicaFailure")
    return next(matching, None)


@pytest.mark.parametrize(
    ("kind", "selector"),
    [(Deployment, {"matchLabels": {"app": "web"}}), (ReplicationController, {"app": "web"})],
)
def test_replica_failure_is_set_until_pods_can_be_created(
    pyb: Pyb, kind: Any, selector: Json
) -> None:
    resource = kind.resource
    pyb.apply(workload(resource.kind, resource.api_version, selector))
    condition = failure(pyb.wait(kind, "web", failure))
    assert (condition.status, condition.reason) == ("True", "FailedCreate")
    assert 'serviceaccount "late" not found' in condition.message
    pyb.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "late"}})
    web = pyb.wait(kind, "web", lambda found: found.status.ready_replicas == 2)
    assert failure(pyb.wait(kind, "web", lambda found: not failure(found))) is None
    assert web.status.replicas == 2


def test_replicationcontroller_adopts_scales_releases_and_cascades(pyb: Pyb) -> None:
    label = {"app": "web"}
    spec = {"containers": [{"name": "main", "image": "any"}]}
    stray = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "stray", "labels": label}}
    pyb.apply({**stray, "spec": spec})
    template = {"metadata": {"labels": label}, "spec": spec}
    web = {"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "web"}}
    pyb.apply({**web, "spec": {"replicas": 1, "template": template}})
    pyb.settle()
    (adopted,) = pyb.list(Pod)
    assert adopted.metadata.owner_references[0].uid == pyb.get("rc", "web")["metadata"]["uid"]
    pyb.kubectl("scale", "rc/web", "--replicas=3")
    pyb.settle()
    assert len(pyb.list(Pod)) == 3
    pyb.kubectl("label", "pod", "stray", "app=debug", "--overwrite")
    pyb.settle()
    assert pyb.get(Pod, "stray").metadata.owner_references == ()
    assert len(pyb.list(Pod, "app=web")) == 3
    pyb.delete(ReplicationController, "web")
    pyb.settle()
    assert [pod.metadata.name for pod in pyb.list(Pod)] == ["stray"]
