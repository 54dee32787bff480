"""Preemption: selects the pods to evict so that a higher-priority pod fits.

Source: kube-scheduler framework/preemption, plugins/defaultpreemption.
"""

import math
import random
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import takewhile

from pybernetes.primitives.dataclass import dataclass

from .cluster import Cluster
from .disruption_budgets import PdbIndex
from .framework import NodeInfo, PodInfo, Profile, Rejection
from .nominations import Nominations
from .plugins.dynamic_resources import DynamicResources
from .pod_needs import Likeness
from .schedule import Unschedulable, format_fit_error
from .victims import Victims

NAME = "DefaultPreemption"
PREEMPTED = "preempted before it was bound"
"""Why a pod that is still pending is no longer assumed."""
REASON = "PreemptionByScheduler"

NO_VICTIMS = Rejection(NAME, ("No preemption victims found for incoming pod",))

NOT_HELPFUL = Rejection(NAME, ("Preemption is not helpful for scheduling",))

NOT_TRIED = Rejection(NAME, ("node(s) were not tried for preemption this time",))

RANKED_CANDIDATES_MAX = 20
"""Maximum preemption candidates in a large cluster, where nodes are ranked before any is tried."""

TRIED_MAX, SLOW_CANDIDATES_MAX = 100, 10
"""Maximum nodes tried, and candidates found, when victim selection needs slow simulation."""

_PRIORITY_MIN = -(1 << 31)


@dataclass(frozen=True, slots=True)
class Preemption:
    """A preemption candidate: a node and its victims."""

    node: str
    victims: tuple[PodInfo, ...]
    """The pods to evict, including those that are already terminating."""
    violations: int = 0
    """The number of victims whose eviction violates a PDB."""

    @property
    def cost(self) -> tuple[int, int, int, int, float]:
        """The sort key among candidates; the lowest is best."""
        priorities = [each.priority for each in self.victims]
        highest = max(priorities, default=_PRIORITY_MIN - 1)
        oldest = min(
            (_started_s(each) for each in self.victims if each.priority == highest), default=0
        )
        total = sum(each - _PRIORITY_MIN for each in priorities)
        return self.violations, highest, total, len(priorities), -oldest


@dataclass(frozen=True, slots=True)
class Declined:
    """The result when no pod is preempted."""

    message: str
    keeps_nomination: bool = False
    """Whether the pod keeps its current nomination."""


class PreemptionEvaluator:
    """Selects preemption victims, and tracks them until their deletion is observed."""

    def __init__(self, cluster: Cluster, nominations: Nominations, rng: random.Random) -> None:
        self._cluster = cluster
        self._nominations = nominations
        self._rng = rng
        self.pdbs = PdbIndex(needs_labels=True)
        self._declined: tuple[Unschedulable, Declined] | None = None
        self.evicted: set[str] = set()
        """The uids of victims whose deletion has not been observed yet."""

    def choose(
        self, pod: PodInfo, unschedulable: Unschedulable, profile: Profile
    ) -> Preemption | Declined:
        """Return the best preemption for an unschedulable pod, or why preemption cannot help."""
        preemptions = self.candidates(pod, unschedulable, profile)
        return preemptions if isinstance(preemptions, Declined) else best(preemptions)

    def candidates(
        self, pod: PodInfo, unschedulable: Unschedulable, profile: Profile
    ) -> list[Preemption] | Declined:
        """Return the preemption candidates for a pod, or why there are none."""
        if profile.preemption is None:
            return Declined("")
        if ineligible := self._ineligible(pod, unschedulable):
            return Declined(ineligible, keeps_nomination=True)
        if self._declined is not None and self._declined[0] is unschedulable:
            return self._declined[1]  # an equivalent pod in an unchanged cluster
        if unschedulable.is_for_all:
            return Declined(format_fit_error(Counter({NOT_HELPFUL: len(unschedulable.rejections)})))
        final = sum(count for reason, count in unschedulable.counts.items() if reason.is_final)
        rejections = Counter({NOT_HELPFUL: final})
        victims = Victims(pod, profile, self._cluster, self._nominations)
        limit = profile.preemption.candidates(len(unschedulable.rejections) - final)
        if self._cluster.is_large:
            limit = min(limit, RANKED_CANDIDATES_MAX)
        if victims.is_slow:
            limit = min(limit, SLOW_CANDIDATES_MAX)
        pending = self._pending_disruptions()
        preemptions: list[Preemption] = []
        respects_pdbs = False
        guarded = dict[Likeness, bool]()
        for attempts, (node, count) in enumerate(self._nodes_to_try(pod, unschedulable, profile)):
            if victims.is_slow and attempts == TRIED_MAX:
                rejections[NOT_TRIED] = len(unschedulable.rejections) - rejections.total()
                break
            if len(preemptions) >= limit and not self._has_unprotected_victim(
                pod, node, pending, guarded
            ):
                continue
            result = self._select_victims(pod, node, victims, pending)
            if isinstance(result, Rejection):
                rejections[result] += count
                continue
            preemptions.append(result)
            respects_pdbs |= not result.violations
            if len(preemptions) >= limit and respects_pdbs:
                break
        if not preemptions:
            self._declined = unschedulable, Declined(format_fit_error(rejections))
            return self._declined[1]
        return preemptions

    def pods_of(self, preemptions: Iterable[Preemption]) -> dict[str, dict[str, PodInfo]]:
        """Return the current pods of the candidates' nodes, by node and uid."""
        nodes = (self._cluster.node(each.node) for each in preemptions)
        return {node.name: dict(node.pods) for node in nodes if node is not None}

    def is_assigned(self, pod: PodInfo) -> bool:
        """Whether a pod has been assigned meanwhile."""
        return self._cluster.node_of(pod.uid) is not None

    def revalidate(
        self, pod: PodInfo, preemption: Preemption, profile: Profile
    ) -> Preemption | None:
        """Recheck an earlier preemption; return None if it no longer makes the pod fit.

        Victims that have been deleted meanwhile are dropped.
        """
        node = self._cluster.node(preemption.node)
        if node is None or node.node is None:
            return None
        victims = tuple(each for each in preemption.victims if each.uid in node.pods)
        with self._cluster.without_pods(victims, node.name):
            if self._nominations.rejection(pod, node, profile) is not None:
                return None
        return replace(preemption, victims=victims)

    def is_terminating(self, pod: PodInfo) -> bool:
        """Whether a pod is terminating, or has just been evicted."""
        return pod.alike[1] or pod.uid in self.evicted

    def _ineligible(self, pod: PodInfo, unschedulable: Unschedulable) -> str:
        if pod.pod.spec.preemption_policy == "Never":
            return "not eligible due to preemptionPolicy=Never."
        nominated = self._nominations.node_of(pod.uid)
        rejection = unschedulable.rejections.get(nominated) if nominated else None
        if rejection is None or rejection.is_final:
            return ""
        node = self._cluster.node(nominated)
        for each in node.pods.values() if node is not None else ():
            if each.priority < pod.priority and self._is_preempted(each):
                return "not eligible due to a terminating pod on the nominated node."
        return ""

    def _is_preempted(self, pod: PodInfo) -> bool:
        """Whether a pod is terminating because of a preemption."""
        is_victim = any(
            each.type == "DisruptionTarget" and each.status == "True" and each.reason == REASON
            for each in pod.pod.status.conditions
        )
        return pod.uid in self.evicted or (self.is_terminating(pod) and is_victim)

    def _nodes_to_try(
        self, pod: PodInfo, unschedulable: Unschedulable, profile: Profile
    ) -> Iterator[tuple[NodeInfo, int]]:
        """Yield the nodes to try, each with the number of equivalent nodes that it represents."""
        if self._cluster.is_large:
            from .columns.potential_nodes import potential_nodes

            yield from potential_nodes(
                pod, unschedulable, profile, self._cluster, self._nominations, self._rng
            )
            return
        names = [*unschedulable.resolvable_nodes()]
        start = self._rng.randrange(len(names)) if names else 0
        for name in (*names[start:], *names[:start]):
            node = self._cluster.node(name)
            if node is not None and node.node is not None:
                yield node, 1

    def _pending_disruptions(self) -> Counter[str]:
        """Return, per PDB, the evictions that its status does not reflect yet."""
        evicted = map(self._cluster.pod, self.evicted if self.pdbs else ())
        return Counter(key for pod in evicted if pod is not None for key in self.pdbs.of(pod))

    def _has_unprotected_victim(
        self, pod: PodInfo, node: NodeInfo, pending: Counter[str], guarded: dict[Likeness, bool]
    ) -> bool:
        """Whether the node has a victim that violates no PDB; `guarded` caches the checks."""
        for each in node.pods.values():
            if each.priority < pod.priority:
                if each.alike not in guarded:
                    guarded[each.alike] = bool(self.pdbs.violating([each], pending))
                if not guarded[each.alike]:
                    return True
        return False

    def _select_victims(
        self, pod: PodInfo, node: NodeInfo, victims: Victims, pending: Counter[str]
    ) -> Preemption | Rejection:
        """Return the minimal set of victims on a node, or why preemption does not help there."""
        if min(node.priorities, default=pod.priority) >= pod.priority:
            return NO_VICTIMS
        lower = [each for each in node.pods.values() if each.priority < pod.priority]
        excesses = victims.find_excesses(node, lower)
        if isinstance(excesses, Rejection):
            return excesses
        if not self.pdbs and not victims.is_slow:  # other pods would be reprieved anyway
            lower = [each for each in lower if any(excess.held(each) for excess in excesses)]
        lower.sort(key=self._importance)
        violating = set()
        if self.pdbs:
            uncounted = [each for each in lower if each.uid not in self.evicted]  # not in `pending`
            violating = self.pdbs.violating(uncounted, pending)
            lower.sort(key=lambda each: each.uid not in violating)
        evicted = victims.select(node, lower, excesses)
        return Preemption(node.name, tuple(evicted), sum(each.uid in violating for each in evicted))

    def _importance(self, pod: PodInfo) -> tuple[int, float, bool]:
        """Return a sort key: the most important pods first."""
        return -pod.priority, _started_s(pod), self.is_terminating(pod)


def best(preemptions: Iterable[Preemption]) -> Preemption:
    """Return the preemption with the lowest cost."""
    return min(preemptions, key=lambda each: each.cost)


def _started_s(pod: PodInfo) -> float:
    started = pod.pod.status.start_time
    return started.timestamp() if started is not None else math.inf


def declined_message(
    unschedulable: Unschedulable, profile: Profile, claims: str, preemption: str
) -> str:
    """Return the message for a pod that no PostFilter plugin helps, from each plugin's text."""
    texts = [claims] if profile.deallocates else []
    if profile.deallocates and unschedulable.is_for_all:
        names = [each.name for each in profile.prefilters]
        earlier = takewhile(lambda name: name != DynamicResources.name, names)
        if not unschedulable.plugins.isdisjoint(earlier):
            texts, preemption = ["not found"], ""  # Kubernetes' DRA plugin lacks its state
    if preemption:
        texts.append(f"preemption: {preemption}")
    return f"{unschedulable.message} {', '.join(texts)}".rstrip()
