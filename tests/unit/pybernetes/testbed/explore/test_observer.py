from pathlib import Path

import orjson

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.resource import Json
from pybernetes.testbed.core.states import Key
from pybernetes.testbed.explore.observer import decode


def decoded(path: str, api_version: str, kind: str, **metadata: object) -> tuple[Key, Json] | None:
    obj = {"apiVersion": api_version, "kind": kind, "metadata": {"name": "a"} | metadata}
    return decode(f"/registry/{path}/a".encode(), orjson.dumps(obj), ClusterSpec(Path("/data")))


def test_a_record_is_named_by_its_resource_and_lacks_the_directory_of_its_cluster() -> None:
    found = decoded("apps/deployments/ns", "apps/v1", "Deployment", namespace="ns", x="/data/y")
    assert found is not None
    assert found[0] == Key("deployments.apps", "Deployment", "ns", "a")
    assert found[1]["metadata"]["x"] == "…/y"


def test_leases_and_what_the_cluster_creates_late_are_not_observed() -> None:
    assert decoded("coordination.k8s.io/leases/ns", "coordination.k8s.io/v1", "Lease") is None
    node = ("storage.k8s.io/csinodes", "storage.k8s.io/v1", "CSINode")
    assert decoded(*node, managedFields=[{"manager": "nodeagent"}]) is None
    assert decoded(*node, managedFields=[{"manager": "an-operator"}]) is not None
