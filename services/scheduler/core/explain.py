"""Explains a pod's placement, or why it is pending: each plugin's current result for each node.

It repeats the scheduling decision on all nodes, without sampling and without side effects.
"""

from collections.abc import Mapping, Sequence

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from .cluster import Cluster
from .framework import NodeInfo, PodInfo, Profile, Rejection, scheduler_of
from .nominations import Nominations
from .preemption import Declined, Preemption, PreemptionEvaluator
from .queue import NO_NODES, Queued, State
from .schedule import Unschedulable

IN_QUEUE = "is in the scheduling queue"


@dataclass(frozen=True, slots=True)
class Scored:
    """A feasible node's scores."""

    node: str
    total: int
    scores: Sequence[int]
    """Each score plugin's score, before weighting."""


@dataclass(frozen=True, slots=True)
class Explanation:
    """The result of a dry-run scheduling of a pod."""

    rejections: Mapping[str, Rejection]
    """The filter rejections by node name."""
    candidates: Sequence[Scored] = ()
    """The feasible nodes, best first."""
    scorers: Sequence[tuple[str, int]] = ()
    """The score plugins and their weights."""
    eviction: Preemption | Declined | None = None
    """The preemption result, if no node is feasible."""


def explain(
    pod: PodInfo,
    profile: Profile,
    cluster: Cluster,
    nominations: Nominations,
    evaluator: PreemptionEvaluator,
) -> Explanation:
    """Schedule a pod as a dry run; an assigned pod is removed from its node meanwhile.

    Raises PluginError.
    """
    node_name = cluster.node_of(pod.uid)
    if node_name is None:
        return _explain(pod, profile, cluster, nominations, evaluator)
    unassigned_spec = msgspec.structs.replace(pod.pod.spec, node_name="")
    unassigned = PodInfo.of(msgspec.structs.replace(pod.pod, spec=unassigned_spec))
    with cluster.without_pods([pod], node_name):
        return _explain(unassigned, profile, cluster, nominations, evaluator)


def _explain(
    pod: PodInfo,
    profile: Profile,
    cluster: Cluster,
    nominations: Nominations,
    evaluator: PreemptionEvaluator,
) -> Explanation:
    for prefilter in profile.prefilters:
        if rejection := prefilter.prefilter(pod):
            return Explanation({node.name: rejection for node in cluster.snapshot()})
    if cluster.is_large:
        from .columns.decide import Columns  # loads NumPy

        rejections, feasible_names, scores_by_plugin = cluster.view(Columns).evaluate(
            pod, profile, nominations
        )
    else:
        rejections, feasible_names, scores_by_plugin = evaluate_nodes(
            pod, profile, cluster.snapshot(), nominations
        )
    if not feasible_names:
        # No node is feasible. Without rejections there are no nodes, and so nothing to preempt.
        preemption = (
            evaluator.choose(pod, Unschedulable(rejections), profile) if rejections else None
        )
        return Explanation(rejections, eviction=preemption)
    weights = [weight for _, weight in profile.scores]
    candidates = []
    for index, name in enumerate(feasible_names):
        node_scores = [plugin_scores[index] for plugin_scores in scores_by_plugin]
        total = sum(weight * score for weight, score in zip(weights, node_scores, strict=True))
        candidates.append(Scored(name, total, node_scores))
    return Explanation(
        rejections,
        candidates=sorted(candidates, key=lambda candidate: (-candidate.total, candidate.node)),
        scorers=[(plugin.name, weight) for plugin, weight in profile.scores],
    )


def evaluate_nodes(
    pod: PodInfo, profile: Profile, nodes: Sequence[NodeInfo], nominations: Nominations
) -> tuple[dict[str, Rejection], list[str], list[list[int]]]:
    """Return the rejections, the feasible nodes, and each plugin's scores for those."""
    rejections = {
        node.name: rejection
        for node in nodes
        if (rejection := nominations.rejection(pod, node, profile))
    }
    feasible = [node for node in nodes if node.name not in rejections]
    names = [node.name for node in feasible]
    if not feasible:
        return rejections, names, []
    for prescore in profile.prescores:
        prescore.prescore(pod, feasible)
    normalised = (
        plugin.normalise({node.name: plugin.score(pod, node) for node in feasible})
        for plugin, _ in profile.scores
    )
    return rejections, names, [[by_node[name] for name in names] for by_node in normalised]


def skip_reason(pod: Pod, profiles: Mapping[str, Profile]) -> str:
    """Return why this scheduler ignores a pod; empty if it schedules or has scheduled it."""
    if pod.status.phase in ("Succeeded", "Failed"):
        return f"has terminated: {pod.status.phase}"
    if pod.metadata.deletion_timestamp is not None:
        return "is being deleted"
    profile = profiles.get(scheduler_of(pod))
    if profile is None:
        names = ", ".join(profiles)
        return f"uses schedulerName {scheduler_of(pod)}, but this scheduler is {names}"
    if not pod.spec.node_name and (gate := profile.held_back_by(pod)):
        plugin, reason = gate
        return f"is gated: {reason} ({plugin})"
    return ""


def describe_queue_state(queued: Queued, now_s: float) -> str:
    """Describe the queue state of a pending pod."""
    wait_s = max(0.0, queued.due_s - now_s)
    match queued.state:
        case State.ACTIVE:
            return IN_QUEUE
        case State.IN_FLIGHT:
            return "is being scheduled"
        case State.BACKING_OFF:
            return f"failed {_times(queued.attempts)} and will be retried in {wait_s:.1f} s"
        case State.UNSCHEDULABLE:
            plugins = ", ".join(sorted(queued.rejected_by - {NO_NODES})) or "the lack of nodes"
            text = f"is unschedulable because of {plugins}"
            return f"{text}; it was rejected {_times(queued.attempts)}"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"
