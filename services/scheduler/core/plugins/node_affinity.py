"""NodeAffinity: required and preferred node affinity, by node labels.

Source: kube-scheduler plugin of the same name, component-helpers/scheduling/corev1/nodeaffinity.
"""

import re
from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import NodeAffinity as NodeAffinitySpec
from pybernetes.api.core_v1 import NodeSelectorRequirement, Pod
from pybernetes.machinery.names import label_value_errors
from pybernetes.rules.node_selectors import affinity_selects, pod_selects

from ..framework import Change, NodeInfo, PluginError, PodInfo, Profile, Rejection, scaled
from ..selectors import matches
from ..settings.arguments import NodeAffinityArgs

NAME = "NodeAffinity"
AFFINITY_MISMATCH = Rejection(
    NAME, ("node(s) didn't match Pod's node affinity/selector",), is_final=True
)
_REASON = "node(s) didn't match scheduler-enforced node affinity"
ENFORCED_AFFINITY_MISMATCH = Rejection(NAME, (_REASON,), is_final=True)
NOT_NAMED = Rejection(NAME, (f"node(s) didn't satisfy plugin(s) [{NAME}]",), is_final=True)
"""The rejection that callers of `named_nodes` give to all other nodes."""
_CONFLICT = Rejection(NAME, ("pod affinity terms conflict",))


class NodeAffinity:
    """Rejects by `nodeSelector` and required node affinity; scores preferred node affinity."""

    name = NAME
    wakes_on = frozenset({Change.NODE_ADDED, Change.NODE_LABELS})

    def __init__(self, args: NodeAffinityArgs | None = None) -> None:
        self.added = args.added_affinity if args is not None else None
        """The scheduler profile's addedAffinity, which applies to every pod."""

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Reject a pod whose terms name nodes, but contradict each other.

        Kubernetes: `NodeAffinity.PreFilter`.
        """
        names = _pinned_node_names(pod.pod)
        has_conflict = names is not None and not names
        return _CONFLICT if has_conflict else None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Check the profile's addedAffinity, then the pod's own rules.

        Kubernetes: `NodeAffinity.Filter`.
        """
        if self.added is not None and not affinity_selects(self.added, node.name, node.labels):
            return ENFORCED_AFFINITY_MISMATCH
        if pod_selects(pod.pod.spec, node.name, node.labels):
            return None
        return AFFINITY_MISMATCH

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the summed weights of the preferred terms that the node matches.

        Kubernetes: `NodeAffinity.Score`.
        """
        return sum(
            preferred.weight
            for affinity in (self.added, affinity_of(pod.pod))
            if affinity is not None
            for preferred in affinity.preferred_during_scheduling_ignored_during_execution
            if matches(preferred.preference, node)
        )

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Scale the scores so that the highest becomes 100."""
        return scaled(scores)


def affinity_of(pod: Pod) -> NodeAffinitySpec | None:
    return pod.spec.affinity.node_affinity if pod.spec.affinity is not None else None


def check_preferences(pod: PodInfo, profile: Profile) -> None:
    """Raise PluginError for the first invalid value in a pod's preferred node affinity.

    The API server accepts such values. Kubernetes: `NodeAffinity.PreScore`.
    """
    affinity = affinity_of(pod.pod)
    if affinity is None or not any(plugin.name == NAME for plugin, _ in profile.scores):
        return
    terms = affinity.preferred_during_scheduling_ignored_during_execution
    for term_index, term in enumerate(terms):
        for index, requirement in enumerate(term.preference.match_expressions):
            if error := next(_value_errors(requirement), ""):
                path = f"[{term_index}].matchExpressions[{index}]"
                raise PluginError(f'running PreScore plugin "{NAME}": {path}.{error}')


def _value_errors(requirement: NodeSelectorRequirement) -> Iterator[str]:
    """Yield the field errors of a requirement's values. Kubernetes: `labels.NewRequirement`."""
    for index, value in enumerate(requirement.values):
        invalid = f'Invalid value: "{value}"'
        if requirement.operator in ("Gt", "Lt") and not _is_int64(value):
            rule = "for 'Gt', 'Lt' operators, the value must be an integer"
            yield f"values[{index}]: {invalid}: {rule}"
        if rules := "; ".join(label_value_errors(value)):
            yield f"values[{index}][{requirement.key}]: {invalid}: {rules}"


def _is_int64(text: str) -> bool:
    return bool(re.fullmatch(r"[-+]?[0-9]{1,19}", text)) and int(text) < 1 << 63


def restricts_nodes(pod: PodInfo) -> bool:
    """Whether a pod has a nodeSelector or a required node affinity."""
    affinity = affinity_of(pod.pod)
    required = affinity and affinity.required_during_scheduling_ignored_during_execution
    return bool(pod.pod.spec.node_selector) or required is not None


def _pinned_node_names(pod: Pod) -> set[str] | None:
    """Return the node names that the required terms allow; None unless each term names nodes."""
    affinity = affinity_of(pod)
    required = affinity and affinity.required_during_scheduling_ignored_during_execution
    if not required or not required.node_selector_terms:
        return None
    names: set[str] = set()
    # matchFields can only test a node's name. Terms are ORed, and their requirements are ANDed.
    for term in required.node_selector_terms:
        allowed = [
            {*requirement.values}
            for requirement in term.match_fields
            if requirement.operator == "In"
        ]
        if not allowed:
            return None
        names |= set.intersection(*allowed)
    return names


def named_nodes(pod: PodInfo, profile: Profile) -> set[str] | None:
    """Return the only nodes that need filtering, if the pod names them as a DaemonSet's pod does.

    None means all nodes, also if the profile disables this plugin's PreFilter.
    """
    names = _pinned_node_names(pod.pod)
    return names if names and any(plugin.name == NAME for plugin in profile.prefilters) else None
