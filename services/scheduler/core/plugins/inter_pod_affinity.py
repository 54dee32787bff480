"""InterPodAffinity: pod affinity and anti-affinity, including the terms of existing pods.

The matching pods are counted once for each term and topology domain, in a `Tally`. Checking a node
is then one lookup of its label for each term.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from ..framework import SCORE_MAX, Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess, holds_nothing
from ..pod_counts import CountQuery, PodCounts, PodMatcher, Tally
from ..pod_terms import Term
from ..settings.arguments import InterPodAffinityArgs

NAME = "InterPodAffinity"
AFFINITY_MISMATCH = Rejection(NAME, ("node(s) didn't match pod affinity rules",), is_final=True)
ANTI_AFFINITY_MISMATCH = Rejection(NAME, ("node(s) didn't match pod anti-affinity rules",))
EXISTING_ANTI_AFFINITY = Rejection(
    NAME, ("node(s) didn't satisfy existing pods anti-affinity rules",)
)

TermCounts = tuple[Term, Tally]
"""An affinity term, and its pod counts by topology domain."""


@dataclass(frozen=True, slots=True)
class AffinityCounts:
    """The PreFilter state: the counts of existing pods that matter to the incoming pod."""

    pod: PodInfo
    revision: int
    """The revision of the `PodCounts` for which this state is valid."""
    affinity: tuple[TermCounts, ...]
    matches_itself: bool
    """Whether the pod matches its own affinity terms, and so may be the first of its group."""
    anti_affinity: tuple[TermCounts, ...]
    existing_anti_affinity: tuple[TermCounts, ...]
    """The anti-affinity terms of existing pods that match the incoming pod."""
    scoring_terms: tuple[tuple[str, Tally, int], ...]
    """The topology key, pod counts and weight of each term that affects the score."""
    affinity_matcher: PodMatcher
    """Returns 1 for a pod that matches all affinity terms, and otherwise 0."""
    anti_affinity_matchers: Mapping[Term, PodMatcher]
    """The same for each anti-affinity term."""

    @property
    def is_first(self) -> bool:
        """Whether no pod matches the affinity terms yet, and the pod itself does."""
        return self.matches_itself and not any(tally for _, tally in self.affinity)


class InterPodAffinity:
    """Rejects by required affinity and anti-affinity, of both sides; scores preferred ones."""

    name = NAME
    wakes_on = frozenset(
        {
            Change.NODE_ADDED,
            Change.NODE_LABELS,
            Change.NAMESPACE_LABELS,
            Change.POD_ADDED,
            Change.POD_CHANGED,
            Change.POD_REMOVED,
        }
    )

    def __init__(self, counts: PodCounts, args: InterPodAffinityArgs | None = None) -> None:
        self._pod_counts = counts
        self._args = args or InterPodAffinityArgs()
        self._cached_counts: AffinityCounts | None = None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Check the pod's required terms, then those of existing pods against it.

        Kubernetes: `InterPodAffinity.Filter`, `satisfyPodAffinity`, `satisfyPodAntiAffinity`,
        `satisfyExistingPodsAntiAffinity`.
        """
        state = self.counts_for(pod)
        labels = node.labels
        for term, tally in state.affinity:
            value = labels.get(term.topology_key)
            if value is None or (value not in tally and not state.is_first):
                return AFFINITY_MISMATCH
        if any(labels.get(term.topology_key) in tally for term, tally in state.anti_affinity):
            return ANTI_AFFINITY_MISMATCH
        if any(
            labels.get(term.topology_key) in tally for term, tally in state.existing_anti_affinity
        ):
            return EXISTING_ANTI_AFFINITY
        return None

    def excesses(
        self, pod: PodInfo, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Iterator[Excess]:
        """Yield the violated terms, for preemption."""
        state = self.counts_for(pod)
        labels = node.labels
        if state.affinity and not self._has_affinity_without(state, node, lower_priority_pods):
            yield Excess(AFFINITY_MISMATCH, 1, holds_nothing)  # no victim can fix it
        for term, tally in state.anti_affinity:
            if term.topology_key in labels and (count := tally[labels[term.topology_key]]):
                yield Excess(ANTI_AFFINITY_MISMATCH, count, state.anti_affinity_matchers[term])
        for term, tally in state.existing_anti_affinity:
            if term.topology_key in labels and (count := tally[labels[term.topology_key]]):
                yield Excess(EXISTING_ANTI_AFFINITY, count, partial(_anti_affinity_count, term))

    def _has_affinity_without(
        self, state: AffinityCounts, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> bool:
        """Whether the required affinity still holds after these pods are evicted."""
        evicted_matches = sum(map(state.affinity_matcher, lower_priority_pods))
        domains = [node.labels.get(term.topology_key) for term, _ in state.affinity]
        if None in domains:
            return False
        # The affinity holds if, for each term, a matching pod remains in the node's domain.
        pairs = zip(domains, state.affinity, strict=True)
        if all(tally.get(domain or "", 0) > evicted_matches for domain, (_, tally) in pairs):
            return True
        # If no matching pod is left anywhere, the pod may be the first of its group.
        return state.matches_itself and all(
            sum(tally.values()) == evicted_matches for _, tally in state.affinity
        )

    def _matches_all(self, terms: Sequence[Term], other: Pod) -> bool:
        namespace_labels = self._pod_counts.labels_of(other.metadata.namespace)
        return all(term.matches(other, namespace_labels) for term in terms)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the summed weights of the preferred terms that the node meets.

        Kubernetes: `InterPodAffinity.Score`.
        """
        labels = node.labels
        return sum(
            weight * counts.get(labels.get(key, ""), 0)
            for key, counts, weight in self.counts_for(pod).scoring_terms
            if key in labels
        )

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Scale scores linearly so that the lowest is 0 and the highest 100, in floating point.

        Kubernetes: `InterPodAffinity.NormalizeScore`.
        """
        minimum = min(scores.values())
        spread = max(scores.values()) - minimum
        if not spread:
            return dict.fromkeys(scores, 0)
        return {
            name: int(SCORE_MAX * ((score - minimum) / spread)) for name, score in scores.items()
        }

    def counts_for(self, pod: PodInfo) -> AffinityCounts:
        """Return the pod's counts, which are the same for all nodes; cached.

        Kubernetes: `InterPodAffinity.PreFilter`, `getIncomingAffinityAntiAffinityCounts`,
        `getExistingAntiAffinityCounts`.
        """
        cached = self._cached_counts
        if cached is None or cached.pod is not pod or cached.revision != self._pod_counts.revision:
            cached = self._cached_counts = self._count(pod)
        return cached

    def _count(self, pod: PodInfo) -> AffinityCounts:
        terms = pod.terms
        counts = self._pod_counts
        namespace_labels = counts.labels_of(pod.pod.metadata.namespace)
        affinity = counts.count_matching(CountQuery(terms.affinity)) if terms.affinity else {}
        affinity_matcher = PodMatcher(partial(self._matches_all, terms.affinity))
        anti_affinity_matchers = {}
        anti_affinity = []
        for term in terms.anti_affinity:
            tallies = counts.count_matching(CountQuery((term,)))
            anti_affinity.append((term, tallies[term.topology_key]))
            anti_affinity_matchers[term] = PodMatcher(partial(self._matches_all, (term,)))
        return AffinityCounts(
            pod=pod,
            revision=counts.revision,
            affinity=tuple((term, affinity[term.topology_key]) for term in terms.affinity),
            matches_itself=all(term.matches(pod.pod, namespace_labels) for term in terms.affinity),
            anti_affinity=tuple(anti_affinity),
            existing_anti_affinity=tuple(counts.existing_anti_affinity(pod)),
            scoring_terms=self._preferred_terms(pod),
            affinity_matcher=affinity_matcher,
            anti_affinity_matchers=anti_affinity_matchers,
        )

    def _preferred_terms(self, pod: PodInfo) -> tuple[tuple[str, Tally, int], ...]:
        """Return the weighted preferred terms of the pod and of existing pods.

        Kubernetes: `InterPodAffinity.PreScore`, `processExistingPod`.
        """
        args = self._args
        counts = self._pod_counts
        if args.ignore_preferred_terms_of_existing_pods and not pod.terms.preferences:
            return ()
        own_terms = []
        for preference in pod.terms.preferences:
            if preference.weight:
                key = preference.term.topology_key
                tally = counts.count_matching(CountQuery((preference.term,)))[key]
                own_terms.append((key, tally, preference.weight))
        return (*own_terms, *counts.existing_scoring_terms(pod, args.hard_pod_affinity_weight))


def _anti_affinity_count(term: Term, other: PodInfo) -> int:
    return other.terms.anti_affinity.count(term)
