"""Pod affinity terms: which pods they select, and their topology key.

Source: Kubernetes staging/src/k8s.io/kube-scheduler/framework/types.go (AffinityTerm). The API
server has turned `matchLabelKeys` and `mismatchLabelKeys` into expressions of the selector.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import msgpack

from pybernetes.api.core_v1 import Affinity, Pod, PodAffinity, PodAffinityTerm, PodAntiAffinity
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache


@dataclass(frozen=True, slots=True)
class Term:
    """A pod affinity term: a selector, its namespaces and a topology key."""

    topology_key: str
    selector: Selector
    namespaces: frozenset[str]
    namespace_selector: Selector = labels.NOTHING
    """Selects additional namespaces."""

    def matches(self, pod: Pod, namespace_labels: Mapping[str, str]) -> bool:
        """Whether a pod matches, given the labels of its namespace."""
        is_in_listed_namespace = pod.metadata.namespace in self.namespaces
        if not is_in_listed_namespace and not self.namespace_selector.matches(namespace_labels):
            return False
        return self.selector.matches(pod.metadata.labels)

    @property
    def only_namespace(self) -> str:
        """The term's single namespace; empty if it may span several."""
        if self.namespace_selector.is_nothing and len(self.namespaces) == 1:
            return next(iter(self.namespaces))
        return ""


@dataclass(frozen=True, slots=True)
class Preference:
    """A weighted affinity term; a negative weight means anti-affinity."""

    term: Term
    weight: int = 0
    is_required: bool = False
    """Whether the term is a required affinity term of a pod that already has a node.

    Such a term attracts the pods that it selects. Its weight is the scheduler's
    hardPodAffinityWeight setting instead of `weight`.
    """


@dataclass(frozen=True, slots=True)
class PodTerms:
    """A pod's affinity and anti-affinity terms."""

    affinity: tuple[Term, ...] = ()
    anti_affinity: tuple[Term, ...] = ()
    preferences: tuple[Preference, ...] = ()

    @property
    def scoring_terms(self) -> Iterator[Preference]:
        """The terms of an assigned pod that affect the scores of incoming pods."""
        yield from self.preferences
        for term in self.affinity:
            yield Preference(term, is_required=True)


NO_TERMS = PodTerms()


_cache: Final[BoundedCache[tuple[str, bytes], PodTerms]] = BoundedCache()
"""Parsed terms, by the pod's namespace and its serialized affinity and anti-affinity."""
_encode: Final = msgpack.Encoder().encode


def terms_of(pod: Pod) -> PodTerms:
    """Return a pod's affinity terms; cached, so that pods of one template share them.

    Kubernetes: `GetAffinityTerms`.
    """
    affinity = pod.spec.affinity
    if affinity is None or (affinity.pod_affinity is None and affinity.pod_anti_affinity is None):
        return NO_TERMS
    key = pod.metadata.namespace, _encode((affinity.pod_affinity, affinity.pod_anti_affinity))
    terms = _cache.get(key)
    if terms is None:
        terms = _cache.put(key, _parse_terms(pod, affinity))
    return terms


def _parse_terms(pod: Pod, affinity: Affinity) -> PodTerms:
    pod_affinity = affinity.pod_affinity
    pod_anti_affinity = affinity.pod_anti_affinity
    preferences = []
    for rules, sign in ((pod_affinity, 1), (pod_anti_affinity, -1)):
        if rules is not None:
            preferences += [
                Preference(_term(pod, weighted.pod_affinity_term), sign * weighted.weight)
                for weighted in rules.preferred_during_scheduling_ignored_during_execution
            ]
    return PodTerms(
        affinity=_required_terms(pod, pod_affinity),
        anti_affinity=_required_terms(pod, pod_anti_affinity),
        preferences=tuple(preferences),
    )


def _required_terms(pod: Pod, rules: PodAffinity | PodAntiAffinity | None) -> tuple[Term, ...]:
    if rules is None:
        return ()
    return tuple(
        _term(pod, term) for term in rules.required_during_scheduling_ignored_during_execution
    )


def _term(pod: Pod, term: PodAffinityTerm) -> Term:
    uses_own_namespace = not term.namespaces and term.namespace_selector is None
    return Term(
        term.topology_key,
        labels.from_label_selector(term.label_selector),
        frozenset({pod.metadata.namespace} if uses_own_namespace else term.namespaces),
        labels.from_label_selector(term.namespace_selector),
    )
