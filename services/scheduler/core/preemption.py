"""Preemption: selects the pods to evict so that a higher-priority pod fits.

Source: kube-scheduler framework/preemption, plugins/defaultpreemption.
"""

import random
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime

from pybernetes.machinery.dataclass import dataclass

from .cluster import Cluster
from .disruption_budgets import PdbIndex
from .framework import NodeInfo, PodInfo, Profile, Rejection
from .nominations import Nominations
from .pod_needs import Likeness
from .schedule import Unschedulable, told
from .victims import Victims

NAME = "DefaultPreemption"
REASON = "PreemptionByScheduler"

NO_VICTIMS = Rejection(NAME, ("No preemption victims found for incoming pod",))

NOT_HELPFUL = Rejection(NAME, ("Preemption is not helpful for scheduling",))

NOT_TRIED = Rejection(NAME, ("node(s) were not tried for preemption this time",))

ENOUGH_OF_BEST = 20
"""The most candidates in a large cluster, where nodes are ranked before any is tried."""

TRIED_MAX, ENOUGH_OF_TRIED = 100, 10
"""The most nodes tried, and candidates found, when victim selection needs slow simulation."""

_LONG_AGO = datetime.fromtimestamp(0, UTC)
_PRIORITY_MIN = -(1 << 31)


@dataclass(frozen=True, slots=True)
class Preemption:
    """A preemption candidate: a node and its victims."""

    node: str
    victims: tuple[PodInfo, ...]
    """Without pods that are already terminating."""
    violations: int = 0
    """The number of victims whose eviction violates a PDB."""

    @property
    def cost(self) -> tuple[int, int, int, int, float]:
        """The sort key among candidates; the lowest is best."""
        priorities = [each.priority for each in self.victims]
        most = max(priorities, default=_PRIORITY_MIN - 1)
        oldest = min(
            (_created_s(each) for each in self.victims if each.priority == most), default=0
        )
        total = sum(each - _PRIORITY_MIN for each in priorities)
        return self.violations, most, total, len(priorities), -oldest


@dataclass(frozen=True, slots=True)
class Declined:
    """The result when no pod is preempted."""

    message: str
    waits: bool = False
    """Whether the pod keeps its current nomination."""


class Preempting:
    """Selects preemption victims, and tracks them until their deletion is observed."""

    def __init__(self, cluster: Cluster, nominations: Nominations, rng: random.Random) -> None:
        self._cluster = cluster
        self._nominations = nominations
        self._rng = rng
        self.budgets = PdbIndex()
        self._declined: tuple[Unschedulable, Declined] | None = None
        self.evicted: set[str] = set()
        """The uids of victims whose deletion has not been observed yet."""

    def choose(self, pod: PodInfo, why: Unschedulable, profile: Profile) -> Preemption | Declined:
        """Return the best preemption for an unschedulable pod, or why preemption cannot help."""
        found = self.candidates(pod, why, profile)
        return found if isinstance(found, Declined) else best(found)

    def candidates(
        self, pod: PodInfo, why: Unschedulable, profile: Profile
    ) -> list[Preemption] | Declined:
        """Return the preemption candidates for a pod, or why there are none."""
        if profile.preemption is None:
            return Declined("")
        if refusal := self._ineligible(pod, why):
            return Declined(refusal, waits=True)
        if self._declined is not None and self._declined[0] is why:
            return self._declined[1]  # an equivalent pod in an unchanged cluster
        if why.is_for_all:
            return Declined(told(Counter({NOT_HELPFUL: len(why.rejections)})))
        final = sum(count for reason, count in why.counts.items() if reason.is_final)
        answers = Counter({NOT_HELPFUL: final})
        victims = Victims(pod, profile, self._cluster, self._nominations)
        enough = profile.preemption.candidates(len(why.rejections) - final)
        if self._cluster.is_large:
            enough = min(enough, ENOUGH_OF_BEST)
        if victims.is_slow:
            enough = min(enough, ENOUGH_OF_TRIED)
        leaving = self._leaving()
        found: list[Preemption] = []
        keeps_budgets, guarded = False, dict[Likeness, bool]()
        for tried, (node, count) in enumerate(self._in_turn(pod, why, profile)):
            if victims.is_slow and tried == TRIED_MAX:
                answers[NOT_TRIED] = len(why.rejections) - answers.total()
                break
            if len(found) >= enough and not self._may_spare(pod, node, leaving, guarded):
                continue
            answer = self._try_on(pod, node, victims, leaving)
            if isinstance(answer, Rejection):
                answers[answer] += count
                continue
            found.append(answer)
            keeps_budgets |= not answer.violations
            if len(found) >= enough and keeps_budgets:
                break
        if not found:
            self._declined = why, Declined(told(answers))
            return self._declined[1]
        return found

    def pods_of(self, found: Iterable[Preemption]) -> dict[str, dict[str, PodInfo]]:
        """Return the current pods of the candidates' nodes, by node and uid."""
        nodes = (self._cluster.node(each.node) for each in found)
        return {node.name: dict(node.pods) for node in nodes if node is not None}

    def has_place(self, pod: PodInfo) -> bool:
        """Whether a pod has been assigned meanwhile."""
        return self._cluster.node_of(pod.uid) is not None

    def still(self, pod: PodInfo, chosen: Preemption, profile: Profile) -> Preemption | None:
        """Recheck an earlier preemption; return None if it no longer makes the pod fit.

        Victims that have been deleted meanwhile are dropped.
        """
        node = self._cluster.node(chosen.node)
        if node is None or node.node is None:
            return None
        victims = tuple(each for each in chosen.victims if each.uid in node.pods)
        with self._cluster.without_pods(victims, node.name):
            if self._nominations.rejection(pod, node, profile) is not None:
                return None
        return replace(chosen, victims=victims)

    def is_leaving(self, pod: PodInfo) -> bool:
        """Whether a pod is terminating, or has just been evicted."""
        return pod.alike[1] or pod.uid in self.evicted

    def _ineligible(self, pod: PodInfo, why: Unschedulable) -> str:
        if pod.pod.spec.preemption_policy == "Never":
            return "not eligible due to preemptionPolicy=Never."
        place = self._nominations.node_of(pod.uid)
        promised = why.rejections.get(place) if place else None
        if promised is None or promised.is_final:
            return ""
        node = self._cluster.node(place)
        for each in node.pods.values() if node is not None else ():
            if each.priority < pod.priority and self._makes_room(each):
                return "not eligible due to a terminating pod on the nominated node."
        return ""

    def _makes_room(self, pod: PodInfo) -> bool:
        """Whether a pod is terminating because of a preemption."""
        is_victim = any(
            each.type == "DisruptionTarget" and each.status == "True" and each.reason == REASON
            for each in pod.pod.status.conditions
        )
        return pod.uid in self.evicted or (self.is_leaving(pod) and is_victim)

    def _in_turn(
        self, pod: PodInfo, why: Unschedulable, profile: Profile
    ) -> Iterator[tuple[NodeInfo, int]]:
        """Yield the nodes to try, each with the number of equivalent nodes that it represents."""
        if self._cluster.is_large:
            from .columns.potential_nodes import potential_nodes

            yield from potential_nodes(
                pod, why, profile, self._cluster, self._nominations, self._rng
            )
            return
        names = [*why.not_final()]
        start = self._rng.randrange(len(names)) if names else 0
        for name in (*names[start:], *names[:start]):
            node = self._cluster.node(name)
            if node is not None and node.node is not None:
                yield node, 1

    def _leaving(self) -> Counter[str]:
        """Return, per PDB, the evictions that its status does not reflect yet."""
        evicted = map(self._cluster.pod, self.evicted if self.budgets else ())
        return Counter(key for pod in evicted if pod is not None for key in self.budgets.of(pod))

    def _may_spare(
        self, pod: PodInfo, node: NodeInfo, leaving: Counter[str], guarded: dict[Likeness, bool]
    ) -> bool:
        """Whether the node has a victim that violates no PDB; `guarded` caches the checks."""
        for each in node.pods.values():
            if each.priority < pod.priority:
                if each.alike not in guarded:
                    guarded[each.alike] = bool(self.budgets.violating([each], leaving))
                if not guarded[each.alike]:
                    return True
        return False

    def _try_on(
        self, pod: PodInfo, node: NodeInfo, victims: Victims, leaving: Counter[str]
    ) -> Preemption | Rejection:
        """Return the minimal set of victims on a node, or why preemption does not help there."""
        if min(node.priorities, default=pod.priority) >= pod.priority:
            return NO_VICTIMS
        lower = [each for each in node.pods.values() if each.priority < pod.priority]
        excesses = victims.refusal(node, lower)
        if isinstance(excesses, Rejection):
            return excesses
        if not self.budgets and not victims.is_slow:  # other pods would be reprieved anyway
            lower = [each for each in lower if any(of.held(each) for of in excesses)]
        lower.sort(key=self._importance)
        kept = set()
        if self.budgets:
            staying = [each for each in lower if not self.is_leaving(each)]
            kept = self.budgets.violating(staying, leaving)
            lower.sort(key=lambda each: each.uid not in kept)
        gone = victims.among(node, lower, excesses)
        gone = [each for each in gone if not self.is_leaving(each)]
        return Preemption(node.name, tuple(gone), sum(each.uid in kept for each in gone))

    def _importance(self, pod: PodInfo) -> tuple[bool, int, datetime]:
        """Return a sort key: the most important pods first, terminating pods last."""
        return self.is_leaving(pod), -pod.priority, pod.pod.metadata.creation_timestamp or _LONG_AGO


def best(found: Iterable[Preemption]) -> Preemption:
    """Return the preemption with the lowest cost."""
    return min(found, key=lambda each: each.cost)


def _created_s(pod: PodInfo) -> float:
    created = pod.pod.metadata.creation_timestamp
    return created.timestamp() if created is not None else 0.0
