"""Preemption: selects the pods to evict so that a higher-priority pod fits.

For each node on which evictions could help, `victims.py` finds a minimal set of lower-priority pods
to evict. Such a node with its victims is a candidate. The search stops when it has enough
candidates and one of them violates no PDB. The candidate with the lowest `cost` wins.

The search stops sooner in a large cluster, and for a pod whose victims can only be found by
simulation, that is, by rerunning the filter plugins. If no node helps, the nodes are counted by
reason for the pod's "0/N nodes are available" message.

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
from .victims import VictimSelector

NAME = "DefaultPreemption"
PREEMPTED = "preempted before it was bound"
"""The reason given for a victim that had been assigned to a node, but was not bound yet."""
DISRUPTION_REASON = "PreemptionByScheduler"

NO_VICTIMS = Rejection(NAME, ("No preemption victims found for incoming pod",))

NOT_HELPFUL = Rejection(NAME, ("Preemption is not helpful for scheduling",))

NOT_TRIED = Rejection(NAME, ("node(s) were not tried for preemption this time",))

RANKED_CANDIDATES_MAX = 20
"""Maximum preemption candidates in a large cluster, where nodes are ranked before any is tried."""

SIMULATED_NODES_MAX = 100
"""The most nodes to try when victim selection needs slow simulation."""
SIMULATED_CANDIDATES_MAX = 10
"""The most candidates to find in that case."""

_PRIORITY_MIN = -(1 << 31)


@dataclass(frozen=True, slots=True)
class Preemption:
    """A preemption candidate: a node, and the victims whose eviction would make room on it."""

    node: str
    victims: tuple[PodInfo, ...]
    """The pods to evict, including those that are already terminating."""
    violations: int = 0
    """The number of victims whose eviction violates a PDB."""

    @property
    def cost(self) -> tuple[int, int, int, int, float]:
        """The sort key among candidates; the lowest is best.

        In order: fewest PDB violations, lowest highest priority, lowest sum of priorities, fewest
        victims, and latest start of the highest-priority victims.
        """
        priorities = [victim.priority for victim in self.victims]
        highest = max(priorities, default=_PRIORITY_MIN - 1)
        oldest = min(
            (_started_s(victim) for victim in self.victims if victim.priority == highest), default=0
        )
        # The offset makes every term non-negative, so that a further victim never lowers the sum.
        total = sum(priority - _PRIORITY_MIN for priority in priorities)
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
        self._last_fruitless_search: tuple[Unschedulable, Declined] | None = None
        """The last fruitless search: its input, and its result."""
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
        """Return the preemption candidates for a pod, or why there are none.

        Kubernetes: `findCandidates`, `DryRunPreemption`.
        """
        if profile.preemption is None:  # preemption is disabled
            return Declined("")
        if ineligible := self._ineligibility_reason(pod, unschedulable):
            return Declined(ineligible, keeps_nomination=True)
        if self._last_fruitless_search is not None:
            last_unschedulable, declined = self._last_fruitless_search
            # Equivalent pods share one `Unschedulable` object while the cluster is unchanged.
            if last_unschedulable is unschedulable:
                return declined
        node_count = len(unschedulable.rejections)
        if unschedulable.is_from_prefilter:  # a PreFilter has rejected the pod, whatever the node
            return Declined(format_fit_error(Counter({NOT_HELPFUL: node_count})))
        unresolvable = sum(
            count for reason, count in unschedulable.counts.items() if reason.is_final
        )
        rejections = Counter({NOT_HELPFUL: unresolvable})
        selector = VictimSelector(pod, profile, self._cluster, self._nominations)
        limit = profile.preemption.candidates(node_count - unresolvable)
        if self._cluster.is_large:
            limit = min(limit, RANKED_CANDIDATES_MAX)
        if selector.needs_simulation:
            limit = min(limit, SIMULATED_CANDIDATES_MAX)
        nodes = self._nodes_to_try(pod, unschedulable, profile)
        preemptions = self._search(
            pod, nodes, selector, rejections, limit=limit, node_count=node_count
        )
        if not preemptions:
            declined = Declined(format_fit_error(rejections))
            self._last_fruitless_search = unschedulable, declined
            return declined
        return preemptions

    def _search(
        self,
        pod: PodInfo,
        nodes: Iterable[tuple[NodeInfo, int]],
        selector: VictimSelector,
        rejections: Counter[Rejection],
        *,
        limit: int,
        node_count: int,
    ) -> list[Preemption]:
        """Try nodes until there are `limit` candidates, of which one violates no PDB.

        `nodes` comes from `_nodes_to_try`. Nodes that do not help are counted in `rejections`.
        """
        pending_disruptions = self._pending_disruptions()
        preemptions: list[Preemption] = []
        has_candidate_without_violation = False
        is_protected = dict[Likeness, bool]()
        for nodes_tried, (node, equivalent_nodes) in enumerate(nodes):
            if selector.needs_simulation and nodes_tried == SIMULATED_NODES_MAX:
                rejections[NOT_TRIED] = node_count - rejections.total()
                break
            # Beyond the limit, the search continues only for a candidate that violates no PDB.
            has_enough = len(preemptions) >= limit
            if has_enough and not self._has_unprotected_victim(
                pod, node, pending_disruptions, is_protected
            ):
                continue
            result = self._select_victims(pod, node, selector, pending_disruptions)
            if isinstance(result, Rejection):
                rejections[result] += equivalent_nodes
                continue
            preemptions.append(result)
            has_candidate_without_violation |= not result.violations
            if len(preemptions) >= limit and has_candidate_without_violation:
                break
        return preemptions

    def pods_of(self, preemptions: Iterable[Preemption]) -> dict[str, dict[str, PodInfo]]:
        """Return the current pods of the candidates' nodes, by node and uid."""
        nodes = (self._cluster.node(candidate.node) for candidate in preemptions)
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
        victims = tuple(victim for victim in preemption.victims if victim.uid in node.pods)
        with self._cluster.without_pods(victims, node.name):
            if self._nominations.rejection(pod, node, profile) is not None:
                return None
        return replace(preemption, victims=victims)

    def is_terminating(self, pod: PodInfo) -> bool:
        """Whether a pod is terminating, or has just been evicted."""
        return pod.alike.is_terminating or pod.uid in self.evicted

    def _ineligibility_reason(self, pod: PodInfo, unschedulable: Unschedulable) -> str:
        """Return why a pod may not preempt now; "" if it may.

        Kubernetes: `PodEligibleToPreemptOthers`.
        """
        if pod.pod.spec.preemption_policy == "Never":
            return "not eligible due to preemptionPolicy=Never."
        nominated = self._nominations.node_of(pod.uid)
        rejection = unschedulable.rejections.get(nominated) if nominated else None
        if rejection is None or rejection.is_final:
            return ""
        node = self._cluster.node(nominated)
        if node is None:
            return ""
        for other in node.pods.values():
            if other.priority < pod.priority and self._is_preempted(other):
                return "not eligible due to a terminating pod on the nominated node."
        return ""

    def _is_preempted(self, pod: PodInfo) -> bool:
        """Whether a pod is terminating because of a preemption.

        Kubernetes: `podTerminatingByPreemption`.
        """
        is_victim = any(
            condition.type == "DisruptionTarget"
            and condition.status == "True"
            and condition.reason == DISRUPTION_REASON
            for condition in pod.pod.status.conditions
        )
        return pod.uid in self.evicted or (self.is_terminating(pod) and is_victim)

    def _nodes_to_try(
        self, pod: PodInfo, unschedulable: Unschedulable, profile: Profile
    ) -> Iterator[tuple[NodeInfo, int]]:
        """Yield the nodes to try, each with the number of equivalent nodes that it represents."""
        if self._cluster.is_large:
            from .columns.potential_nodes import potential_nodes  # loads NumPy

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
        self,
        pod: PodInfo,
        node: NodeInfo,
        pending_disruptions: Counter[str],
        is_protected: dict[Likeness, bool],
    ) -> bool:
        """Whether the node has a lower-priority pod whose eviction violates no PDB.

        `is_protected` caches the result for each `Likeness`.
        """
        for other in node.pods.values():
            if other.priority < pod.priority:
                if other.alike not in is_protected:
                    is_protected[other.alike] = bool(
                        self.pdbs.violating([other], pending_disruptions)
                    )
                if not is_protected[other.alike]:
                    return True
        return False

    def _select_victims(
        self,
        pod: PodInfo,
        node: NodeInfo,
        selector: VictimSelector,
        pending_disruptions: Counter[str],
    ) -> Preemption | Rejection:
        """Return the minimal set of victims on a node, or why preemption does not help there.

        Kubernetes: `SelectVictimsOnNode`.
        """
        lowest_priority = min(node.priorities, default=pod.priority)
        if lowest_priority >= pod.priority:
            return NO_VICTIMS
        evictable = [other for other in node.pods.values() if other.priority < pod.priority]
        excesses = selector.find_excesses(node, evictable)
        if isinstance(excesses, Rejection):
            return excesses
        if not self.pdbs and not selector.needs_simulation:
            # A pod that contributes to no excess would be spared anyway, so leave it out early.
            evictable = [
                other for other in evictable if any(excess.held(other) for excess in excesses)
            ]
        # Pods are spared in this order: first those protected by a PDB, then by importance.
        evictable.sort(key=self._importance)
        violating = set()
        if self.pdbs:
            # `pending_disruptions` already counts the pods that have been evicted.
            uncounted = [other for other in evictable if other.uid not in self.evicted]
            violating = self.pdbs.violating(uncounted, pending_disruptions)
            evictable.sort(key=lambda other: 0 if other.uid in violating else 1)
        victims = selector.select(node, evictable, excesses)
        violations = sum(victim.uid in violating for victim in victims)
        return Preemption(node.name, tuple(victims), violations)

    def _importance(self, pod: PodInfo) -> tuple[int, float, bool]:
        """Return a sort key: the most important pods first. Kubernetes: `MoreImportantPod`."""
        return -pod.priority, _started_s(pod), self.is_terminating(pod)


def best(preemptions: Iterable[Preemption]) -> Preemption:
    """Return the preemption with the lowest cost.

    Kubernetes: `SelectCandidate`, `pickOneNodeForPreemption`.
    """
    return min(preemptions, key=lambda candidate: candidate.cost)


def _started_s(pod: PodInfo) -> float:
    started = pod.pod.status.start_time
    return started.timestamp() if started is not None else math.inf


def declined_message(
    unschedulable: Unschedulable, profile: Profile, dra_text: str, preemption_text: str
) -> str:
    """Return the message for a pod that no PostFilter plugin helps.

    It reads like "0/3 nodes are available: ... preemption: 0/3 nodes are available: ...".
    `profile.deallocates` says whether DynamicResources runs as a PostFilter plugin.
    """
    texts = [dra_text] if profile.deallocates else []
    if profile.deallocates and unschedulable.is_from_prefilter:
        names = [plugin.name for plugin in profile.prefilters]
        earlier = takewhile(lambda name: name != DynamicResources.name, names)
        if not unschedulable.plugins.isdisjoint(earlier):
            # In Kubernetes an earlier PreFilter's rejection leaves the DRA plugin without its
            # state, so its PostFilter fails with this text, and preemption does not run.
            texts = ["not found"]
            preemption_text = ""
    if preemption_text:
        texts.append(f"preemption: {preemption_text}")
    return f"{unschedulable.message} {', '.join(texts)}".rstrip()
