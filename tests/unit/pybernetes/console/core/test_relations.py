"""The data that the console's relations view returns."""

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.console.core.cards import Cards
from pybernetes.console.core.model import Model
from pybernetes.console.core.relations import RELATED_MAX, relations
from pybernetes.console.core.workloads import Key
from pybernetes.machinery.resource import Json, Resource
from tests.support.console_objects import (
    application,
    ingress,
    model_of,
    node,
    pod,
    put,
    replica_set,
    service,
    workload,
)
from tests.support.scenes import tree

SHOP = tree("Shop", "shop")
SPEC = {
    "serviceAccountName": "robot",
    "imagePullSecrets": [{"name": "pull"}],
    "volumes": [
        {"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "b", "configMap": {"name": "files"}},
        {"name": "c", "projected": {"sources": [{"configMap": {"name": "kube-root-ca.crt"}}]}},
    ],
    "containers": [
        {
            "name": "main",
            "envFrom": [{"configMapRef": {"name": "files"}}],
            "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "password"}}}],
        }
    ],
}
USED = "PersistentVolumeClaim/data ConfigMap/files Secret/password Secret/pull ServiceAccount/robot"


def shop() -> Model:
    deployment = workload("Deployment", "web", owner=SHOP)
    deployment["spec"]["template"]["spec"] = SPEC
    owner = replica_set(deployment, 1)
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    pv_spec = {"claimRef": {"namespace": "default", "name": "data"}}
    model = model_of(deployment, owner, pod("web-0", owner, labels={"app": "web"}, **SPEC))
    put(model, node("node-1"), service("web"), ingress("shop", "web"), tree("Namespace", "default"))
    put(
        model,
        tree("HorizontalPodAutoscaler", "web", spec={"scaleTargetRef": target}),
        tree("PersistentVolumeClaim", "data", spec={"volumeName": "pv", "storageClassName": "ssd"}),
        tree("PersistentVolume", "pv", spec=pv_spec),
        tree("NetworkPolicy", "all", spec={"podSelector": {}}),
    )
    model.add_resources(
        Resource("", "v1", kind, f"{kind.lower()}s", True) for kind in ("ConfigMap", "Secret")
    )
    return model


def related(model: Model, kind: str, name: str, group: str = "") -> Json:
    ref = model.ref(Key(name, "default", kind, group))
    return relations(Cards(model, []), ref, model.snapshot.find(ref), [])


def names(value: Json) -> str:
    return " ".join(f"{each['kind']}/{each['name']}" for each in value["related"])


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (
            "Pod web-0",
            "Shop/shop Deployment/web ReplicaSet/web-1 NetworkPolicy/all Service/web Node/node-1 "
            + USED,
        ),
        (
            "Deployment web apps",
            "Shop/shop HorizontalPodAutoscaler/web NetworkPolicy/all Service/web "
            f"{USED} ReplicaSet/web-1 Pod/web-0",
        ),
        ("Service web", "Ingress/shop Deployment/web Pod/web-0"),
        ("Ingress shop networking.k8s.io", "Service/web"),
        ("Node node-1", "Pod/web-0"),
        ("Namespace default", "Deployment/web"),
        ("Secret password", "Deployment/web"),
        ("ConfigMap unused", ""),
        ("NetworkPolicy all networking.k8s.io", "Deployment/web"),
        ("HorizontalPodAutoscaler web autoscaling", "Deployment/web"),
        (
            "PersistentVolumeClaim data",
            "Deployment/web PersistentVolume/pv StorageClass/ssd Pod/web-0",
        ),
        ("PersistentVolume pv", "PersistentVolumeClaim/data"),
        ("StorageClass ssd storage.k8s.io", "PersistentVolumeClaim/data"),
        ("Pod gone", ""),
    ],
)
def test_each_kind_has_its_related_objects(target: str, expected: str) -> None:
    assert names(related(shop(), *target.split())) == expected


def test_a_custom_resource_is_related_to_its_owners_and_dependents() -> None:
    model = shop()
    put(model, pod("extra", SHOP))
    metadata = msgspec.convert(tree("Shop", "shop", tree("Mall", "mall")), ConfigMap)
    ref = model.ref(Key("shop", "default", "Shop", "example.com"))
    value = relations(Cards(model, []), ref, metadata, [])
    assert names(value) == "Mall/mall Deployment/web Pod/extra"


def test_object_is_reported_missing_only_if_its_kind_was_listed() -> None:
    model = model_of(pod("a", **SPEC))
    details = {each["name"]: each["detail"] for each in related(model, "Pod", "a")["related"]}
    assert (details["data"], details["files"]) == ("not found", "")


def test_a_stateful_set_has_the_pvcs_of_its_templates() -> None:
    database = workload("StatefulSet", "db")
    database["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}}]
    pvcs = [tree("PersistentVolumeClaim", name) for name in ("data-db-0", "data-db-old-0")]
    value = related(model_of(database, *pvcs), "StatefulSet", "db", "apps")
    assert names(value) == "ServiceAccount/default PersistentVolumeClaim/data-db-0"


def test_owner_reference_cycle_does_not_loop_forever() -> None:
    first = workload("ReplicaSet", "a", owner=workload("ReplicaSet", "b"))
    model = model_of(first, workload("ReplicaSet", "b", owner=first))
    assert names(related(model, "ReplicaSet", "a", "apps")) == "ReplicaSet/b ServiceAccount/default"


@pytest.mark.parametrize(
    ("target", "others"), [("Service web", 1), ("Node node-1", 0), ("Deployment web apps", 3)]
)
def test_truncation_keeps_unhealthy_pods(target: str, others: int) -> None:
    _, _, owner, *_ = objects = list(application("web", RELATED_MAX))
    model = model_of(*objects, pod("z", owner, waiting="ErrImagePull", labels={"app": "web"}))
    value = related(model, *target.split())
    assert (len(value["related"]), value["moreRelated"]) == (RELATED_MAX, others + 1)
    assert (value["related"][others]["name"], value["related"][others]["state"]) == ("z", "error")
