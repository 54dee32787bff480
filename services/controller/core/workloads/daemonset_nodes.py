"""Finds the eligible nodes of a DaemonSet, and builds a pod pinned to one by node affinity.

Source: Kubernetes pkg/controller/daemon/daemon_controller.go (NodeShouldRunDaemonPod),
pkg/controller/daemon/util/daemonset_util.go.
"""

from enum import Enum, auto

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Node, NodeSelectorTerm, Pod, PodSpec, Toleration
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.rules import node_selectors
from pybernetes.rules.taints import tolerates

from ..actions import tree_of
from ..ownership import controller_reference
from .history import POD_HASH

GENERATION = "deprecated.daemonset.template.generation"
"""DaemonSet annotation: the generation of its pod template."""
POD_GENERATION = "pod-template-generation"
"""Pod label: the template generation that the pod was created from."""

_NODE_NAME_FIELD = "metadata.name"
_NO_EXECUTE_TAINTS = (well_known.NOT_READY, well_known.UNREACHABLE)
_NO_SCHEDULE_TAINTS = (
    well_known.DISK_PRESSURE,
    well_known.MEMORY_PRESSURE,
    well_known.PID_PRESSURE,
    well_known.UNSCHEDULABLE,
)


class Fit(Enum):
    """Whether a node should run a DaemonSet's pod."""

    ELIGIBLE = auto()
    """The node should run a pod."""
    KEEP_EXISTING = auto()
    """No pod is created, but an existing pod keeps running."""
    EXCLUDED = auto()
    """The node must not run a pod."""


class NodeRequirements:
    """A DaemonSet's node requirements: nodeName, nodeSelector, node affinity and tolerations."""

    def __init__(self, owner: DaemonSet) -> None:
        self._spec = owner.spec.template.spec
        self._tolerations = tolerations(self._spec)

    def of(self, node: Node) -> Fit:
        """Return whether the node should, may or must not run a pod.

        Kubernetes: `NodeShouldRunDaemonPod`.
        """
        name = node.metadata.name
        if self._spec.node_name and self._spec.node_name != name:
            return Fit.EXCLUDED
        if not node_selectors.pod_selects(self._spec, name, node.metadata.labels):
            return Fit.EXCLUDED
        if not node.spec.taints:
            return Fit.ELIGIBLE
        untolerated = {
            taint.effect for taint in node.spec.taints if not tolerates(self._tolerations, taint)
        }
        if "NoExecute" in untolerated:
            return Fit.EXCLUDED
        return Fit.KEEP_EXISTING if "NoSchedule" in untolerated else Fit.ELIGIBLE


def tolerations(spec: PodSpec) -> tuple[Toleration, ...]:
    """Return the template's tolerations, and those that every pod of a DaemonSet has.

    Kubernetes: `AddOrUpdateDaemonPodTolerations`.
    """
    added = [(key, "NoExecute") for key in _NO_EXECUTE_TAINTS]
    added += [(key, "NoSchedule") for key in _NO_SCHEDULE_TAINTS]
    if spec.host_network:
        added.append((well_known.NETWORK_UNAVAILABLE, "NoSchedule"))
    defaults = [Toleration(key=key, operator="Exists", effect=effect) for key, effect in added]
    from_template = [
        toleration
        for toleration in spec.tolerations
        if not any(_is_same(toleration, default) for default in defaults)
    ]
    return (*from_template, *defaults)


class PodFactory:
    """Builds the pods of one template. Kubernetes: `CreatePodTemplate`."""

    def __init__(self, owner: DaemonSet, revision_hash: str) -> None:
        """`revision_hash` is the controller-revision-hash of the pods."""
        template = owner.spec.template
        labels = {**template.metadata.labels, POD_HASH: revision_hash}
        if (generation := generation_of(owner)) is not None:
            labels[POD_GENERATION] = generation
        meta: Json = {
            "generateName": f"{owner.metadata.name}-",
            "namespace": owner.metadata.namespace,
            "labels": labels,
            "annotations": dict(template.metadata.annotations),
            "finalizers": list(template.metadata.finalizers),
            "ownerReferences": [controller_reference(owner)],
        }
        self._meta = {key: value for key, value in meta.items() if value}
        self._spec = tree_of(template.spec)
        self._spec["tolerations"] = [
            tree_of(toleration) for toleration in tolerations(template.spec)
        ]

    def pod(self, node: str) -> Json:
        """Return a pod that is pinned to this node by node affinity.

        Kubernetes: `ReplaceDaemonSetPodNodeNameNodeAffinity`.
        """
        affinity: Json = self._spec.get("affinity") or {}
        node_affinity: Json = affinity.get("nodeAffinity") or {}
        term = {"matchFields": [{"key": _NODE_NAME_FIELD, "operator": "In", "values": [node]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
        affinity = {**affinity, "nodeAffinity": {**node_affinity, **required}}
        return {"metadata": self._meta, "spec": {**self._spec, "affinity": affinity}}


def generation_of(owner: DaemonSet) -> str | None:
    """Return the template generation; None if the annotation is missing or invalid.

    Kubernetes: `GetTemplateGeneration`.
    """
    text = owner.metadata.annotations.get(GENERATION, "")
    return str(int(text)) if text.removeprefix("-").isdecimal() else None


def target_node(pod: Pod) -> str | None:
    """Return the node that a pod is bound or pinned to; None if there is none.

    Kubernetes: `GetTargetNodeName`.
    """
    if pod.spec.node_name:
        return pod.spec.node_name
    for term in _required_affinity_terms(pod.spec) or ():
        for requirement in term.match_fields:
            if (
                requirement.key == _NODE_NAME_FIELD
                and requirement.operator == "In"
                and len(requirement.values) == 1
            ):
                return requirement.values[0]
    return None


def _required_affinity_terms(spec: PodSpec) -> tuple[NodeSelectorTerm, ...] | None:
    node_affinity = spec.affinity and spec.affinity.node_affinity
    required = node_affinity and node_affinity.required_during_scheduling_ignored_during_execution
    return required.node_selector_terms if required else None


def _is_same(a: Toleration, b: Toleration) -> bool:
    """Whether two tolerations match the same taints, so that one replaces the other."""
    return (a.key, a.operator, a.value, a.effect) == (b.key, b.operator, b.value, b.effect)
