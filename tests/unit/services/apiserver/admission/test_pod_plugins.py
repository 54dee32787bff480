"""Admission plugins that mutate or reject pods, with Kubernetes' messages."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.admission.images import AlwaysPullImages
from pybernetes.services.apiserver.admission.placement import (
    LimitPodHardAntiAffinityTopology,
    PodNodeSelector,
    PodTopologyLabels,
    TaintNodesByCondition,
)
from pybernetes.services.apiserver.admission.pod_resize import PodResizeValidator
from pybernetes.services.apiserver.admission.priority import Priority
from pybernetes.services.apiserver.admission.runtime_class import RuntimeClass
from pybernetes.services.apiserver.admission.tolerations import (
    DefaultTolerationSeconds,
    ExtendedResourceToleration,
    PodTolerationRestriction,
)
from tests.support.admission import Objects, admitted, rejection_message

REFUSED = 'pods "web" is forbidden: '
ZONE = "topology.kubernetes.io/zone"


def priority_class(name: str, value: int, **parts: Any) -> Json:
    kind = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass"}
    return {**kind, "metadata": {"name": name}, "value": value, **parts}


def runtime_class(**parts: Any) -> Json:
    kind = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass"}
    return {**kind, "metadata": {"name": "vm"}, "handler": "vm", **parts}


def namespace(**annotations: str) -> Json:
    found = {f"scheduler.alpha.kubernetes.io/{key}": text for key, text in annotations.items()}
    metadata = {"name": "default", "annotations": found}
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}


def node(**labels: str) -> Json:
    status = {"allocatable": {"cpu": "2", "memory": "1Gi"}}
    metadata = {"name": "one", "labels": labels}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}


async def test_pods_have_the_priority_of_their_class_or_of_the_lowest_default() -> None:
    objects = Objects(priority_class("high", 10, preemptionPolicy="Never"))
    plugin = Priority(objects)
    assert (await admitted(plugin, "Pod"))["spec"] == {
        "priority": 0,
        "preemptionPolicy": "PreemptLowerPriority",
    }
    found = {"priorityClassName": "high", "priority": 10, "preemptionPolicy": "Never"}
    assert (await admitted(plugin, "Pod", spec={"priorityClassName": "high"}))["spec"] == found
    objects.put(priority_class("usual", 5, globalDefault=True))
    objects.put(priority_class("more", 7, globalDefault=True))
    spec = (await admitted(plugin, "Pod"))["spec"]
    assert spec == {"priorityClassName": "usual", "priority": 5}


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"priorityClassName": "none"}, "no PriorityClass with name none was found"),
        (
            {"priority": 3},
            "the integer value of priority (3) must not be provided in pod spec; priority "
            "admission controller computed 0 from the given PriorityClass name",
        ),
        (
            {"preemptionPolicy": "Never"},
            "the string value of PreemptionPolicy (Never) must not be provided in pod spec; "
            "priority admission controller computed PreemptLowerPriority from the given "
            "PriorityClass name",
        ),
    ],
)
async def test_nobody_chooses_a_priority_beside_the_classes(spec: Json, why: str) -> None:
    assert await rejection_message(Priority(Objects()), "Pod", spec=spec) == REFUSED + why


async def test_there_is_one_default_class() -> None:
    plugin = Priority(Objects(priority_class("usual", 5, globalDefault=True)))
    place = ("PriorityClass", "scheduling.k8s.io/v1")
    said = await rejection_message(plugin, *place, globalDefault=True, value=1)
    assert said.endswith(
        "PriorityClass usual is already marked as default. Only one default can exist"
    )
    assert not await rejection_message(plugin, *place, value=1)


async def test_pods_leave_nodes_in_trouble_after_a_while_unless_they_say_when() -> None:
    plugin = DefaultTolerationSeconds(300)
    found = (await admitted(plugin, "Pod", spec={}))["spec"]["tolerations"]
    assert [(each["key"], each["tolerationSeconds"]) for each in found] == [
        ("node.kubernetes.io/not-ready", 300),
        ("node.kubernetes.io/unreachable", 300),
    ]
    everything = [{"operator": "Exists"}]
    spec = (await admitted(plugin, "Pod", spec={"tolerations": everything}))["spec"]
    assert spec["tolerations"] == everything


@pytest.mark.parametrize(
    ("owners", "seconds"), [([], 300), ([{"name": "a"}], 300), ([{"controller": True}], 5)]
)
async def test_only_pods_with_a_controller_get_the_short_toleration(
    owners: list[Any], seconds: int
) -> None:
    metadata = {"name": "p", "ownerReferences": owners}
    found = await admitted(DefaultTolerationSeconds(300, 5), "Pod", metadata=metadata, spec={})
    assert [each["tolerationSeconds"] for each in found["spec"]["tolerations"]] == [seconds] * 2


async def test_pods_tolerate_the_taints_of_the_devices_that_they_request() -> None:
    requests = {"cpu": "1", "example.com/b": "1", "example.com/a": "1"}
    spec = {
        "containers": [{"resources": {"requests": requests}}],
        "tolerations": [{"key": "example.com/b", "operator": "Exists", "effect": "NoSchedule"}],
    }
    found = (await admitted(ExtendedResourceToleration(), "Pod", spec=spec))["spec"]
    assert [each["key"] for each in found["tolerations"]] == ["example.com/b", "example.com/a"]


async def test_a_namespace_says_what_its_pods_tolerate() -> None:
    own = '[{"key": "team", "operator": "Exists"}]'
    objects = Objects(namespace(defaultTolerations=own, tolerationsWhitelist=own))
    plugin = PodTolerationRestriction(objects, {})
    spec = (await admitted(plugin, "Pod", spec={}))["spec"]
    assert spec["tolerations"] == [{"key": "team", "operator": "Exists"}]
    other = {"tolerations": [{"key": "other", "operator": "Exists"}]}
    assert await rejection_message(plugin, "Pod", spec=other) == (
        "pod tolerations (possibly merged with namespace default tolerations) conflict with its "
        "namespace whitelist"
    )


async def test_pods_get_the_overhead_and_the_nodes_of_their_runtime_class() -> None:
    tolerations = [{"key": "vm", "operator": "Exists"}]
    scheduling = {"nodeSelector": {"vm": "yes"}, "tolerations": tolerations}
    found = runtime_class(overhead={"podFixed": {"cpu": "250m"}}, scheduling=scheduling)
    plugin = RuntimeClass(Objects(found))
    spec = {"runtimeClassName": "vm", "tolerations": [{"key": "vm", "value": "1"}]}
    assert (await admitted(plugin, "Pod", spec=spec))["spec"] == {
        "runtimeClassName": "vm",
        "overhead": {"cpu": "250m"},
        "nodeSelector": {"vm": "yes"},
        "tolerations": tolerations,
    }
    spec = {"runtimeClassName": "vm", "nodeSelector": {"vm": "no"}}
    assert await rejection_message(plugin, "Pod", spec=spec) == (
        f"{REFUSED}conflict: runtimeClass.scheduling.nodeSelector[vm] = yes; "
        "pod.spec.nodeSelector[vm] = no"
    )


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"runtimeClassName": "no"}, 'RuntimeClass "no" not found'),
        (
            {"runtimeClassName": "vm", "overhead": {"cpu": "1"}},
            "Pod's Overhead doesn't match RuntimeClass's defined Overhead",
        ),
        (
            {"overhead": {"cpu": "1"}},
            "Pod Overhead set without corresponding RuntimeClass defined Overhead",
        ),
    ],
)
async def test_overhead_is_the_classes_own_business(spec: Json, why: str) -> None:
    plugin = RuntimeClass(Objects(runtime_class(overhead={"podFixed": {"cpu": "250m"}})))
    assert await rejection_message(plugin, "Pod", spec=spec) == f"{REFUSED}pod rejected: {why}"


async def test_a_new_node_is_not_ready() -> None:
    taint = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
    for spec in ({}, {"taints": [taint]}):
        found = await admitted(TaintNodesByCondition(), "Node", spec=spec)
        assert found["spec"]["taints"] == [taint]


async def test_pods_know_the_zone_of_their_node() -> None:
    plugin = PodTopologyLabels(Objects(node(**{ZONE: "a", "other": "b"})))
    bound = {"target": {"kind": "Node", "name": "one"}, "subresource": "binding"}
    for parts in (bound, {"spec": {"nodeName": "one"}}):
        found = await admitted(plugin, "Pod", **parts)
        assert found["metadata"]["labels"] == {ZONE: "a"}
    assert "labels" not in (await admitted(plugin, "Pod", spec={}))["metadata"]


async def test_a_namespace_says_on_which_nodes_its_pods_run() -> None:
    configuration = {"podNodeSelectorPluginConfig": {"default": "disk=ssd,team=a"}}
    objects = Objects(namespace(**{"node-selector": "team=a"}))
    plugin = PodNodeSelector(objects, configuration)
    spec = {"nodeSelector": {"disk": "ssd"}}
    found = (await admitted(plugin, "Pod", spec=spec))["spec"]["nodeSelector"]
    assert found == {"disk": "ssd", "team": "a"}
    for selector, why in (
        ({"team": "b"}, "conflicts with its namespace node label selector"),
        ({"disk": "hdd"}, "labels conflict with its namespace whitelist"),
    ):
        said = await rejection_message(plugin, "Pod", spec={"nodeSelector": selector})
        assert said == f"{REFUSED}pod node label selector {why}"


async def test_pods_keep_others_from_their_node_only() -> None:
    key = "requiredDuringSchedulingIgnoredDuringExecution"
    affinity = {"podAntiAffinity": {key: [{"topologyKey": ZONE}]}}
    said = await rejection_message(
        LimitPodHardAntiAffinityTopology(), "Pod", spec={"affinity": affinity}
    )
    assert said == (
        f"{REFUSED}affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {ZONE} "
        "but only key kubernetes.io/hostname is allowed"
    )


async def test_new_images_are_always_pulled() -> None:
    def pod(image: str) -> Json:
        return {"spec": {"containers": [{"image": image, "imagePullPolicy": "Never"}]}}

    plugin = AlwaysPullImages()
    for old, policy in ((None, "Always"), (pod("a"), "Never"), (pod("b"), "Always")):
        found = await admitted(plugin, "Pod", old=old, **pod("a"))
        assert found["spec"]["containers"][0]["imagePullPolicy"] == policy


async def test_a_pod_grows_no_larger_than_its_node() -> None:
    plugin = PodResizeValidator(Objects(node()))

    def sized(cpu: str, generation: int) -> Json:
        containers = [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]
        spec = {"nodeName": "one", "containers": containers}
        return {"metadata": {"generation": generation}, "spec": spec}

    old = sized("1", 1)
    assert not await rejection_message(
        plugin, "Pod", old=old, subresource="resize", **sized("2", 2)
    )
    assert await rejection_message(
        plugin, "Pod", old=old, subresource="resize", **sized("3", 2)
    ) == (
        f"{REFUSED}node didn't have enough allocatable resources: "
        "cpu, requested: 3000, allocatable: 2000"
    )
