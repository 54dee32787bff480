"""Builds requests to scheduler extenders, and interprets their responses. Pure.

Source: Kubernetes pkg/scheduler/extender.go, staging/src/k8s.io/kube-scheduler/extender/v1. As in
Go, field names are written capitalised and read case-insensitively.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from pybernetes.api.core_v1 import Pod
from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .framework import SCORE_MAX, NodeInfo, PodInfo, Rejection
from .preemption import Preemption
from .settings.extenders import Extender

EXTENDER_SCORE_MAX: Final = 10
"""Extender scores are scaled from this maximum to SCORE_MAX."""
# The shapes of the responses, as `unmarshal` takes them.
_FILTER_RESULT: Final = {
    "Nodes": {"items": [{"metadata": {"name": str}}]},
    "NodeNames": [str],
    "FailedNodes": {str: str},
    "FailedAndUnresolvableNodes": {str: str},
    "Error": str,
}
_PRIORITIES: Final = [{"Host": str, "Score": int}]
_PREEMPTION_RESULT: Final = {
    "NodeNameToMetaVictims": {str: {"Pods": [{"UID": str}], "NumPDBViolations": int}}
}


@dataclass(frozen=True, slots=True)
class ExtenderResult:
    """The feasible nodes' scores and the rejections, after the extenders have run."""

    totals: Mapping[str, int]
    rejected: Mapping[str, Rejection]


def is_interested(extender: Extender, pod: Pod) -> bool:
    """Whether an extender manages any of a pod's resources, or applies to all pods.

    Kubernetes: `IsInterested`.
    """
    managed = extender.managed
    return not managed or any(
        not managed.isdisjoint((*container.resources.requests, *container.resources.limits))
        for container in (*pod.spec.containers, *pod.spec.init_containers)
    )


def extender_args(extender: Extender, pod: Pod, nodes: Sequence[NodeInfo]) -> Json:
    """Return the ExtenderArgs for a filter or prioritize request."""
    names = [node.name for node in nodes]
    if extender.node_cache_capable:
        return {"Pod": pod, "Nodes": None, "NodeNames": names}
    return {"Pod": pod, "Nodes": _node_list(nodes), "NodeNames": None}


def _node_list(nodes: Sequence[NodeInfo]) -> Json:
    return {"metadata": {}, "items": [node.node for node in nodes if node.node is not None]}


def parse_rejections(
    extender: Extender, response: Any, sent: Sequence[NodeInfo]
) -> dict[str, Rejection]:
    """Parse a filter response into the rejected nodes. Raises ValueError."""
    fields = _decode_response(response, _FILTER_RESULT)
    # The response lists the nodes that passed the filter, as names or as whole objects.
    names = fields.get("NodeNames") if extender.node_cache_capable else None
    if names is None:
        node_items = fields.get("Nodes", {}).get("items", ())
        names = [item.get("metadata", {}).get("name", "") for item in node_items]
    sent_names = [node.name for node in sent]
    if unknown := sorted({*names} - {*sent_names}):
        raise ValueError(f'claims a filtered node "{unknown[0]}" which is not among those sent')
    rejected = {
        name: "node(s) were rejected by an extender" for name in sent_names if name not in names
    }
    unresolvable = fields.get("FailedAndUnresolvableNodes", {})
    rejected |= {**fields.get("FailedNodes", {}), **unresolvable}
    return {
        name: Rejection(extender.url_prefix, (reason,), is_final=name in unresolvable)
        for name, reason in rejected.items()
        if name in sent_names
    }


def parse_scores(extender: Extender, response: Any) -> dict[str, int]:
    """Return an extender's weighted scores, by node. Raises ValueError."""
    weight = extender.weight * (SCORE_MAX // EXTENDER_SCORE_MAX)
    totals: Counter[str] = Counter()
    for priority in unmarshal(response, _PRIORITIES, folds_case=True):
        totals[priority.get("Host", "")] += priority.get("Score", 0) * weight
    return totals


def preemption_args(extender: Extender, pod: Pod, candidates: Sequence[Preemption]) -> Json:
    """Return the ExtenderPreemptionArgs for a preempt request."""

    def victims(candidate: Preemption) -> Json:
        pods: list[Any] = [victim.pod for victim in candidate.victims]
        if extender.node_cache_capable:
            pods = [{"UID": victim.uid} for victim in candidate.victims]
        return {"Pods": pods, "NumPDBViolations": candidate.violations}

    by_node = {candidate.node: victims(candidate) for candidate in candidates}
    uids_only = extender.node_cache_capable
    return {
        "Pod": pod,
        "NodeNameToVictims": None if uids_only else by_node,
        "NodeNameToMetaVictims": by_node if uids_only else None,
    }


def parse_preemptions(
    extender: Extender, response: Any, pods: Mapping[str, Mapping[str, PodInfo]]
) -> list[Preemption]:
    """Parse a preempt response into victims; `pods` are the current pods by node and uid.

    Raises ValueError.

    Kubernetes: `convertToVictims`.
    """
    candidates = []
    by_node = _decode_response(response, _PREEMPTION_RESULT).get("NodeNameToMetaVictims", {})
    for node, victims in by_node.items():
        uids = [victim.get("UID", "") for victim in victims.get("Pods", ())]
        if not uids:
            if extender.ignorable:
                continue
            raise ValueError(f'expected at least one victim pod on node "{node}"')
        on_node = pods.get(node, {})
        if missing := [uid for uid in uids if uid not in on_node]:
            raise ValueError(
                f"claims to preempt pod (UID: {missing[0]}) which is not on node {node}"
            )
        violations = victims.get("NumPDBViolations", 0)
        candidates.append(Preemption(node, tuple(on_node[uid] for uid in uids), violations))
    return candidates


def is_bound(response: Any) -> bool:
    """Return True for a bind response without an error. Raises ValueError."""
    _decode_response(response, {"Error": str})
    return True


def _decode_response(response: Any, shape: Mapping[str, Any]) -> Json:
    """Decode a response. Raises ValueError if it is malformed, or reports an error."""
    fields: Json = unmarshal(response, shape, folds_case=True)
    if error := fields.get("Error"):
        raise ValueError(error)
    return fields
