"""DaemonSet node eligibility, and the pods built for a node."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.services.controller.core.workloads.daemonset_nodes import (
    Fit,
    NodeRequirements,
    PodFactory,
    target_node,
)

ON_SSD = [{"key": "disk", "operator": "In", "values": ["ssd"]}]


def agent(**spec: Any) -> DaemonSet:
    spec = {"containers": [{"name": "c"}], **spec}
    template = {"metadata": {"labels": {"app": "agent"}}, "spec": spec}
    annotations = {"deprecated.daemonset.template.generation": "7"}
    metadata = {"name": "agent", "namespace": "ns", "uid": "ds", "annotations": annotations}
    return msgspec.convert({"metadata": metadata, "spec": {"template": template}}, DaemonSet)


def node(*taints: tuple[str, str], **labels: str) -> Node:
    spec = {"taints": [{"key": key, "effect": effect} for key, effect in taints]}
    return msgspec.convert({"metadata": {"name": "n1", "labels": labels}, "spec": spec}, Node)


def affinity(**required: Any) -> dict[str, Any]:
    selector = {"nodeSelectorTerms": [required]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": selector}}


@pytest.mark.parametrize(
    ("spec", "found", "fit"),
    [
        ({}, node(), Fit.ELIGIBLE),
        ({"nodeName": "n1"}, node(), Fit.ELIGIBLE),
        ({"nodeName": "n2"}, node(), Fit.EXCLUDED),
        ({"nodeSelector": {"disk": "ssd"}}, node(disk="ssd", zone="a"), Fit.ELIGIBLE),
        ({"nodeSelector": {"disk": "ssd"}}, node(disk="hdd"), Fit.EXCLUDED),
        ({"affinity": affinity(matchExpressions=ON_SSD)}, node(disk="ssd"), Fit.ELIGIBLE),
        ({"affinity": affinity(matchExpressions=ON_SSD)}, node(), Fit.EXCLUDED),
        ({}, node(("full", "PreferNoSchedule")), Fit.ELIGIBLE),
        ({}, node(("full", "NoSchedule")), Fit.KEEP_EXISTING),
        ({}, node(("full", "NoSchedule"), ("ill", "NoExecute")), Fit.EXCLUDED),
        ({"tolerations": [{"operator": "Exists"}]}, node(("ill", "NoExecute")), Fit.ELIGIBLE),
        ({}, node(("node.kubernetes.io/unreachable", "NoExecute")), Fit.ELIGIBLE),
        ({}, node(("node.kubernetes.io/unschedulable", "NoSchedule")), Fit.ELIGIBLE),
        ({}, node(("node.kubernetes.io/network-unavailable", "NoSchedule")), Fit.KEEP_EXISTING),
        (
            {"hostNetwork": True},
            node(("node.kubernetes.io/network-unavailable", "NoSchedule")),
            Fit.ELIGIBLE,
        ),
    ],
)
def test_eligibility_depends_on_node_name_labels_and_taints(
    spec: Any, found: Node, fit: Fit
) -> None:
    assert NodeRequirements(agent(**spec)).of(found) is fit


def test_pod_is_pinned_to_its_node_and_gets_default_tolerations() -> None:
    preferred = [{"weight": 1, "preference": {"matchExpressions": ON_SSD}}]
    configured = affinity(matchExpressions=ON_SSD)
    configured["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] = preferred
    tolerations = [
        {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute"},
        {"key": "gpu", "operator": "Exists"},
    ]
    limited = [{**tolerations[0], "tolerationSeconds": 5}, tolerations[1]]
    tree = PodFactory(agent(affinity=configured, tolerations=limited), "hash").pod("n1")
    pod = msgspec.convert(tree, Pod)
    assert target_node(pod) == "n1"
    assert pod.metadata.labels == {
        "app": "agent",
        "controller-revision-hash": "hash",
        "pod-template-generation": "7",
    }
    assert pod.metadata.generate_name == "agent-"
    node_affinity = tree["spec"]["affinity"]["nodeAffinity"]
    assert node_affinity["preferredDuringSchedulingIgnoredDuringExecution"] == preferred
    tolerated = {(t.key, t.effect, t.toleration_seconds) for t in pod.spec.tolerations}
    assert tolerated == {
        ("gpu", "", None),
        ("node.kubernetes.io/not-ready", "NoExecute", None),
        ("node.kubernetes.io/unreachable", "NoExecute", None),
        ("node.kubernetes.io/disk-pressure", "NoSchedule", None),
        ("node.kubernetes.io/memory-pressure", "NoSchedule", None),
        ("node.kubernetes.io/pid-pressure", "NoSchedule", None),
        ("node.kubernetes.io/unschedulable", "NoSchedule", None),
    }


def test_target_node_without_affinity_is_node_name_or_none() -> None:
    assert target_node(msgspec.convert({"spec": {}}, Pod)) is None
    assert target_node(msgspec.convert({"spec": {"nodeName": "n4"}}, Pod)) == "n4"
