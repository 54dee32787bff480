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
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


def create_crd(pyb: Pyb, plural: str, **version_fields: Any) -> None:
    """Create a CRD and wait until it is established."""
    crd = definition(plural, version(**version_fields), group=GROUP)
    pyb.apply(crd)
    pyb.wait("customresourcedefinitions", crd["metadata"]["name"], "condition=Established")


def machine(kind: str, name: str, owner: Any = None, **spec: Any) -> dict[str, Any]:
    obj = resource(kind, name, group=GROUP, **spec)
    if owner is not None:
        keys = {"name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]}
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], **keys}
        obj["metadata"]["ownerReferences"] = [reference]
    return obj


def test_dependents_of_a_custom_resource_are_garbage_collected(pyb: Pyb) -> None:
    create_crd(pyb, "pressers")
    (press,) = pyb.apply(machine("Presser", "big"))
    pyb.apply(
        machine("Presser", "small", press),
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": machine("", "notes", press)["metadata"],
        },
    )
    pyb.delete("pressers", "big")
    pyb.settle()
    assert pyb.list("pressers") == []
    assert "notes" not in {item.metadata.name for item in pyb.list(ConfigMap)}


@pytest.mark.parametrize("wrong", [{}, {"name": "other"}], ids=str)
def test_a_wrong_owner_reference_does_not_affect_other_dependents(
    pyb_cluster: Cluster, pyb: Pyb, wrong: dict[str, str]
) -> None:
    def config_map(name: str, *owners: Any) -> dict[str, Any]:
        metadata = {"name": name, "ownerReferences": list(owners)}
        return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}

    def names(pyb: Pyb) -> set[str]:
        pyb.settle()
        return {each.metadata.name for each in pyb.list(ConfigMap)} - {"kube-root-ca.crt"}

    (owner,) = pyb.apply(config_map("owner"))
    uid = owner["metadata"]["uid"]
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}
    with pyb_cluster.namespace() as elsewhere:
        place = pyb if wrong else elsewhere
        place.apply(config_map("copy", reference | wrong))
        assert "copy" not in names(place)
    pyb.apply(config_map("child", reference))
    assert names(pyb) == {"owner", "child"}


def test_namespace_deletion_deletes_custom_resources(pyb_cluster: Cluster, pyb: Pyb) -> None:
    create_crd(pyb, "lathes")
    with pyb_cluster.namespace() as deleted:
        deleted.apply(machine("Lathe", "one"))
        name = deleted.namespace
    pyb.wait("namespaces", name, "delete")
    assert pyb_cluster.run(_remaining_lathes(pyb_cluster, name)) == []


async def _remaining_lathes(cluster: Cluster, namespace: str) -> list[Any]:
    access = await cluster.access()
    return await access.client.list_raw(await access.resource("lathes"), namespace)


def test_custom_resources_are_counted_by_quotas(pyb: Pyb) -> None:
    hard = {f"count/drills.{GROUP}": "1"}
    quota = {"kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": hard}}
    pyb.apply({"apiVersion": "v1", **quota})
    create_crd(pyb, "drills")
    pyb.wait(ResourceQuota, "few", lambda item: item.status.used)
    pyb.apply(machine("Drill", "one"))
    pyb.wait(ResourceQuota, "few", lambda item: item.status.used == hard)
    with pytest.raises(errors.Forbidden, match="exceeded quota: few"):
        pyb.apply(machine("Drill", "two"))
    pyb.delete("drills", "one")
    pyb.settle()
    pyb.apply(machine("Drill", "two"))


def test_hpa_scales_a_custom_resource_with_a_scale_subresource(pyb: Pyb) -> None:
    create_crd(pyb, "mills", subresources={"scale": SCALE})
    pyb.apply(machine("Mill", "one", size=1))
    target = {"apiVersion": f"{GROUP}/v1", "kind": "Mill", "name": "one"}
    spec = {"scaleTargetRef": target, "minReplicas": 3, "maxReplicas": 5}
    hpa = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "spec": spec}
    pyb.apply({**hpa, "metadata": {"name": "one"}})
    pyb.wait("mills", "one", lambda item: item["spec"]["size"] == 3)
