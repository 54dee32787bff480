"""Finds the eligible nodes of a DaemonSet, and builds a pod pinned to one by node affinity.

Source: Kubernetes pkg/controller/daemon/daemon_controller.go (NodeShouldRunDaemonPod),
pkg/controller/daemon/util/daemonset_util.go.
"""

from enum import Enum, auto

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Node, NodeSelectorTerm, Pod, PodSpec, Toleration
from pybernetes.machinery import node_selectors
from pybernetes.machinery.resource import Json
from pybernetes.machinery.taints import tolerates

from ..actions import tree_of
from ..ownership import controller_reference
from .history import POD_HASH

GENERATION = "deprecated.daemonset.template.generation"
"""Annotation of a DaemonSet: how often its template changed."""
POD_GENERATION = "pod-template-generation"
"""Label of a pod: the same, when it was made."""

_NAME = "metadata.name"
_NODE_IS_ILL = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
_NODE_IS_BUSY = (
    "node.kubernetes.io/disk-pressure",
    "node.kubernetes.io/memory-pressure",
    "node.kubernetes.io/pid-pressure",
    "node.kubernetes.io/unschedulable",
)
_NO_NETWORK = "node.kubernetes.io/network-unavailable"


class Fit(Enum):
    """What a node means to a DaemonSet."""

    WANTED = auto()
    """It should have a pod."""
    SPARED = auto()
    """It gets none; one that is there stays."""
    EXCLUDED = auto()
    """It must not have one."""


class Demands:
    """What a DaemonSet asks of nodes."""

    def __init__(self, owner: DaemonSet) -> None:
        spec = owner.spec.template.spec
        self._node_name = spec.node_name
        self._labels = spec.node_selector.items()
        self._required = _required(spec)
        self._tolerations = tolerations(spec)

    def of(self, node: Node) -> Fit:
        """Judge one node."""
        name, labels = node.metadata.name, node.metadata.labels
        if self._node_name not in ("", name) or not self._labels <= labels.items():
            return Fit.EXCLUDED
        if self._required is not None and not any(
            node_selectors.matches(term, name, labels) for term in self._required
        ):
            return Fit.EXCLUDED
        if not node.spec.taints:
            return Fit.WANTED
        bad = {t.effect for t in node.spec.taints if not tolerates(self._tolerations, t)}
        if "NoExecute" in bad:
            return Fit.EXCLUDED
        return Fit.SPARED if "NoSchedule" in bad else Fit.WANTED


def tolerations(spec: PodSpec) -> tuple[Toleration, ...]:
    """Return the template's tolerations, and those that every pod of a DaemonSet has."""
    added = [(key, "NoExecute") for key in _NODE_IS_ILL]
    added += [(key, "NoSchedule") for key in _NODE_IS_BUSY]
    if spec.host_network:
        added.append((_NO_NETWORK, "NoSchedule"))
    fresh = [Toleration(key=key, operator="Exists", effect=effect) for key, effect in added]
    kept = [found for found in spec.tolerations if not any(_is_same(found, t) for t in fresh)]
    return (*kept, *fresh)


class PodFactory:
    """Makes the pods of one template."""

    def __init__(self, owner: DaemonSet, hashed: str) -> None:
        """`hashed`: what the pods' revision is called."""
        template = owner.spec.template
        labels = {**template.metadata.labels, POD_HASH: hashed}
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
        self._spec["tolerations"] = [tree_of(found) for found in tolerations(template.spec)]

    def pod(self, node: str) -> Json:
        """Return a pod that fits on this node alone."""
        affinity: Json = self._spec.get("affinity") or {}
        to_nodes: Json = affinity.get("nodeAffinity") or {}
        only = {"matchFields": [{"key": _NAME, "operator": "In", "values": [node]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [only]}}
        affinity = {**affinity, "nodeAffinity": {**to_nodes, **required}}
        return {"metadata": self._meta, "spec": {**self._spec, "affinity": affinity}}


def generation_of(owner: DaemonSet) -> str | None:
    """Return the number of the template; None if the annotation holds none."""
    text = owner.metadata.annotations.get(GENERATION, "")
    return str(int(text)) if text.removeprefix("-").isdecimal() else None


def target(pod: Pod) -> str | None:
    """Return the node that a pod is on, or is meant for; None if that is anybody's guess."""
    if pod.spec.node_name:
        return pod.spec.node_name
    for term in _required(pod.spec) or ():
        for found in term.match_fields:
            if found.key == _NAME and found.operator == "In" and len(found.values) == 1:
                return found.values[0]
    return None


def _required(spec: PodSpec) -> tuple[NodeSelectorTerm, ...] | None:
    to_nodes = spec.affinity and spec.affinity.node_affinity
    required = to_nodes and to_nodes.required_during_scheduling_ignored_during_execution
    return required.node_selector_terms if required else None


def _is_same(a: Toleration, b: Toleration) -> bool:
    """Whether two tolerations are of the same taints; one replaces the other then."""
    return (a.key, a.operator, a.value, a.effect) == (b.key, b.operator, b.value, b.effect)
