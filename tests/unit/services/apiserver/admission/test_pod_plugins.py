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

PREFIX = 'pods "web" is forbidden: '
ZONE = "topology.kubernetes.io/zone"


def priority_class(name: str, value: int, **parts: Any) -> Json:
    kind = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass"}
    return {**kind, "metadata": {"name": name}, "value": value, **parts}


def runtime_class(**parts: Any) -> Json:
    kind = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass"}
    return {**kind, "metadata": {"name": "vm"}, "handler": "vm", **parts}


def namespace(**annotations: str) -> Json:
    prefixed = {f"scheduler.alpha.kubernetes.io/{key}": text for key, text in annotations.items()}
    metadata = {"name": "default", "annotations": prefixed}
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
    expected = {"priorityClassName": "high", "priority": 10, "preemptionPolicy": "Never"}
    assert (await admitted(plugin, "Pod", spec={"priorityClassName": "high"}))["spec"] == expected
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
async def test_unknown_priority_class_or_explicit_priority_is_rejected(
    spec: Json, why: str
) -> None:
    assert await rejection_message(Priority(Objects()), "Pod", spec=spec) == PREFIX + why


async def test_second_default_priority_class_is_rejected() -> None:
    plugin = Priority(Objects(priority_class("usual", 5, globalDefault=True)))
    group_kind = ("PriorityClass", "scheduling.k8s.io/v1")
    message = await rejection_message(plugin, *group_kind, globalDefault=True, value=1)
    assert message.endswith(
        "PriorityClass usual is already marked as default. Only one default can exist"
    )
    assert not await rejection_message(plugin, *group_kind, value=1)


async def test_default_tolerations_are_added_unless_already_tolerated() -> None:
    plugin = DefaultTolerationSeconds(300)
    tolerations = (await admitted(plugin, "Pod", spec={}))["spec"]["tolerations"]
    assert [(each["key"], each["tolerationSeconds"]) for each in tolerations] == [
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
    result = await admitted(DefaultTolerationSeconds(300, 5), "Pod", metadata=metadata, spec={})
    assert [each["tolerationSeconds"] for each in result["spec"]["tolerations"]] == [seconds] * 2


async def test_pods_tolerate_the_taints_of_the_devices_that_they_request() -> None:
    requests = {"cpu": "1", "example.com/b": "1", "example.com/a": "1"}
    spec = {
        "containers": [{"resources": {"requests": requests}}],
        "tolerations": [{"key": "example.com/b", "operator": "Exists", "effect": "NoSchedule"}],
    }
    pod_spec = (await admitted(ExtendedResourceToleration(), "Pod", spec=spec))["spec"]
    assert [each["key"] for each in pod_spec["tolerations"]] == ["example.com/b", "example.com/a"]


async def test_namespace_sets_default_and_allowed_tolerations() -> None:
    team_toleration = '[{"key": "team", "operator": "Exists"}]'
    objects = Objects(
        namespace(defaultTolerations=team_toleration, tolerationsWhitelist=team_toleration)
    )
    plugin = PodTolerationRestriction(objects, {})
    spec = (await admitted(plugin, "Pod", spec={}))["spec"]
    assert spec["tolerations"] == [{"key": "team", "operator": "Exists"}]
    other = {"tolerations": [{"key": "other", "operator": "Exists"}]}
    assert await rejection_message(plugin, "Pod", spec=other) == (
        "pod tolerations (possibly merged with namespace default tolerations) conflict with its "
        "namespace whitelist"
    )


async def test_runtime_class_adds_overhead_node_selector_and_tolerations() -> None:
    tolerations = [{"key": "vm", "operator": "Exists"}]
    scheduling = {"nodeSelector": {"vm": "yes"}, "tolerations": tolerations}
    runtime = runtime_class(overhead={"podFixed": {"cpu": "250m"}}, scheduling=scheduling)
    plugin = RuntimeClass(Objects(runtime))
    spec = {"runtimeClassName": "vm", "tolerations": [{"key": "vm", "value": "1"}]}
    assert (await admitted(plugin, "Pod", spec=spec))["spec"] == {
        "runtimeClassName": "vm",
        "overhead": {"cpu": "250m"},
        "nodeSelector": {"vm": "yes"},
        "tolerations": tolerations,
    }
    spec = {"runtimeClassName": "vm", "nodeSelector": {"vm": "no"}}
    assert await rejection_message(plugin, "Pod", spec=spec) == (
        f"{PREFIX}conflict: runtimeClass.scheduling.nodeSelector[vm] = yes; "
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
async def test_pod_overhead_must_match_its_runtime_class(spec: Json, why: str) -> None:
    plugin = RuntimeClass(Objects(runtime_class(overhead={"podFixed": {"cpu": "250m"}})))
    assert await rejection_message(plugin, "Pod", spec=spec) == f"{PREFIX}pod rejected: {why}"


async def test_new_node_gets_the_not_ready_taint() -> None:
    taint = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
    for spec in ({}, {"taints": [taint]}):
        result = await admitted(TaintNodesByCondition(), "Node", spec=spec)
        assert result["spec"]["taints"] == [taint]


async def test_pod_gets_the_zone_label_of_its_node() -> None:
    plugin = PodTopologyLabels(Objects(node(**{ZONE: "a", "other": "b"})))
    bound = {"target": {"kind": "Node", "name": "one"}, "subresource": "binding"}
    for parts in (bound, {"spec": {"nodeName": "one"}}):
        result = await admitted(plugin, "Pod", **parts)
        assert result["metadata"]["labels"] == {ZONE: "a"}
    assert "labels" not in (await admitted(plugin, "Pod", spec={}))["metadata"]


async def test_namespace_sets_default_and_allowed_node_selectors() -> None:
    configuration = {"podNodeSelectorPluginConfig": {"default": "disk=ssd,team=a"}}
    objects = Objects(namespace(**{"node-selector": "team=a"}))
    plugin = PodNodeSelector(objects, configuration)
    spec = {"nodeSelector": {"disk": "ssd"}}
    node_selector = (await admitted(plugin, "Pod", spec=spec))["spec"]["nodeSelector"]
    assert node_selector == {"disk": "ssd", "team": "a"}
    for selector, expected_error in (
        ({"team": "b"}, "conflicts with its namespace node label selector"),
        ({"disk": "hdd"}, "labels conflict with its namespace whitelist"),
    ):
        message = await rejection_message(plugin, "Pod", spec={"nodeSelector": selector})
        assert message == f"{PREFIX}pod node label selector {expected_error}"


async def test_hard_anti_affinity_is_limited_to_the_hostname_topology() -> None:
    key = "requiredDuringSchedulingIgnoredDuringExecution"
    affinity = {"podAntiAffinity": {key: [{"topologyKey": ZONE}]}}
    message = await rejection_message(
        LimitPodHardAntiAffinityTopology(), "Pod", spec={"affinity": affinity}
    )
    assert message == (
        f"{PREFIX}affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {ZONE} "
        "but only key kubernetes.io/hostname is allowed"
    )


async def test_new_images_are_always_pulled() -> None:
    def pod(image: str) -> Json:
        return {"spec": {"containers": [{"image": image, "imagePullPolicy": "Never"}]}}

    plugin = AlwaysPullImages()
    for old, policy in ((None, "Always"), (pod("a"), "Never"), (pod("b"), "Always")):
        result = await admitted(plugin, "Pod", old=old, **pod("a"))
        assert result["spec"]["containers"][0]["imagePullPolicy"] == policy


async def test_resize_beyond_node_allocatable_is_rejected() -> None:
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
        f"{PREFIX}node didn't have enough allocatable resources: "
        "cpu, requested: 3000, allocatable: 2000"
    )
