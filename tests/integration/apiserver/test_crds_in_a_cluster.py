"""Custom resources with garbage collection, namespace deletion, quotas and HPAs."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.core_v1 import ConfigMap, ResourceQuota
from pybernetes.machinery import errors
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.custom_resources import definition, resource, version

GROUP = "machines.example.com"
SCALE = {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}


@pytest.fixture(scope="module")
def one_node(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


@pytest.fixture
def space(one_node: Cluster) -> Iterator[Pyb]:
    with one_node.namespace() as pyb:
        yield pyb


def define(pyb: Pyb, plural: str, **more: Any) -> None:
    """Create a CRD and wait until it is established."""
    made = definition(plural, version(**more), group=GROUP)
    pyb.apply(made)
    pyb.wait("customresourcedefinitions", made["metadata"]["name"], "condition=Established")


def machine(kind: str, name: str, owner: Any = None, **spec: Any) -> dict[str, Any]:
    made = resource(kind, name, group=GROUP, **spec)
    if owner is not None:
        keys = {"name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]}
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], **keys}
        made["metadata"]["ownerReferences"] = [reference]
    return made


def test_what_a_custom_resource_owns_goes_with_it(space: Pyb) -> None:
    define(space, "pressers")
    (press,) = space.apply(machine("Presser", "big"))
    space.apply(
        machine("Presser", "small", press),
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": machine("", "notes", press)["metadata"],
        },
    )
    space.delete("pressers", "big")
    space.settle()
    assert space.list("pressers") == []
    assert "notes" not in {found.metadata.name for found in space.list(ConfigMap)}


def test_a_namespace_takes_its_custom_resources_along(one_node: Cluster, space: Pyb) -> None:
    define(space, "lathes")
    with one_node.namespace() as pyb:
        pyb.apply(machine("Lathe", "one"))
        name = pyb.namespace
    space.wait("namespaces", name, "delete")
    assert one_node.run(_left(one_node, name)) == []


async def _left(cluster: Cluster, namespace: str) -> list[Any]:
    access = await cluster.access()
    return await access.client.list_raw(await access.resource("lathes"), namespace)


def test_custom_resources_are_counted_by_quotas(space: Pyb) -> None:
    hard = {f"count/drills.{GROUP}": "1"}
    quota = {"kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": hard}}
    space.apply({"apiVersion": "v1", **quota})
    define(space, "drills")
    space.wait(ResourceQuota, "few", lambda found: found.status.used)
    space.apply(machine("Drill", "one"))
    space.wait(ResourceQuota, "few", lambda found: found.status.used == hard)
    with pytest.raises(errors.Forbidden, match="exceeded quota: few"):
        space.apply(machine("Drill", "two"))
    space.delete("drills", "one")
    space.settle()
    space.apply(machine("Drill", "two"))


def test_an_autoscaler_sizes_whatever_has_a_scale(space: Pyb) -> None:
    define(space, "mills", subresources={"scale": SCALE})
    space.apply(machine("Mill", "one", size=1))
    target = {"apiVersion": f"{GROUP}/v1", "kind": "Mill", "name": "one"}
    spec = {"scaleTargetRef": target, "minReplicas": 3, "maxReplicas": 5}
    autoscaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": spec}
    space.apply({**autoscaler, "metadata": {"name": "one"}})
    space.wait("mills", "one", lambda found: found["spec"]["size"] == 3)
