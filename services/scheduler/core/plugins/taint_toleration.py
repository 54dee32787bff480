"""TaintToleration: keeps pods off nodes whose taints they do not tolerate.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Hashable, Mapping

from pybernetes.api.core_v1 import Taint
from pybernetes.rules.taints import tolerates

from ..framework import Change, NodeInfo, PodInfo, Rejection, scaled


class TaintToleration:
    """Rejects untolerated NoSchedule and NoExecute taints; avoids PreferNoSchedule ones."""

    name = "TaintToleration"
    wakes_on = frozenset({Change.NODE_ADDED, Change.NODE_TAINTS})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Reject a node with a taint that forbids the pod. Kubernetes: `TaintToleration.Filter`."""
        for taint in _taints(node):
            forbids = taint.effect in ("NoSchedule", "NoExecute")
            if forbids and not tolerates(pod.pod.spec.tolerations, taint):
                reason = "node(s) had untolerated taint(s)"
                return Rejection(self.name, (reason,), is_final=True)
        return None

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the number of untolerated PreferNoSchedule taints.

        Kubernetes: `TaintToleration.Score`, `countIntolerableTaintsPreferNoSchedule`.
        """
        tolerations = [
            toleration
            for toleration in pod.pod.spec.tolerations
            if toleration.effect in ("", "PreferNoSchedule")
        ]
        return sum(
            taint.effect == "PreferNoSchedule" and not tolerates(tolerations, taint)
            for taint in _taints(node)
        )

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Scale scores so that fewer taints score higher."""
        return scaled(scores, fewer_is_better=True)

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the pod's tolerations."""
        return pod.pod.spec.tolerations

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return a node's taints."""
        return _taints(node)


def _taints(node: NodeInfo) -> tuple[Taint, ...]:
    return node.node.spec.taints if node.node is not None else ()
