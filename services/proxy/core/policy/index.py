"""Tracks which label selectors match which pods, without comparing all pairs.

A pod is filed under a *term* for each of its labels. A selector is filed under the terms of just
one of its requirements, since every pod that it matches has one of them. A new pod or selector is
then compared only with the others under its terms.

For example, a pod labelled `app=web` has the terms ("app", "web"), ("app", None) and `_EVERY_POD`.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from pybernetes.machinery.labels import Selector

from .model import Endpoint

Term = tuple[str, str | None]
"""A label's key, and its value or None for any."""
_EVERY_POD: Term = ("", None)
"""The term that all pods have. A selector that requires no label is filed under it."""


class Index:
    """An inverted index of pods by label term, and of selectors by the terms a match requires."""

    def __init__(self) -> None:
        self.pods: dict[str, Endpoint] = {}
        """Pods by IP address."""
        self.addresses_by_selector: dict[Selector, set[str]] = {}
        self.selectors_by_address: dict[str, set[Selector]] = {}
        self._addresses_by_term: dict[Term, set[str]] = {}
        self._selectors_by_term: dict[Term, set[Selector]] = {}

    def add_pod(self, pod: Endpoint) -> None:
        """Add a pod whose IP is not in the index yet."""
        labels = pod.labels or {}
        matching = set[Selector]()
        for term in _terms(labels):
            self._addresses_by_term.setdefault(term, set()).add(pod.address)
            matching.update(
                candidate
                for candidate in self._selectors_by_term.get(term, ())
                if candidate.matches(labels)
            )
        self.pods[pod.address] = pod
        self.selectors_by_address[pod.address] = matching
        for selector in matching:
            self.addresses_by_selector[selector].add(pod.address)

    def remove_pod(self, address: str) -> None:
        """Undo `add_pod`."""
        for term in _terms(self.pods.pop(address).labels or {}):
            discard(self._addresses_by_term, term, address)
        for selector in self.selectors_by_address.pop(address):
            self.addresses_by_selector[selector].remove(address)

    def add_selector(self, selector: Selector) -> None:
        """Start to track a selector, unless that is done already."""
        if selector in self.addresses_by_selector:
            return
        # Any one requirement would do, so take the cheapest for each purpose: the selector is filed
        # where the fewest selectors are, and its pods are searched where the fewest pods are.
        choices = list(_required_terms(selector)) or [[_EVERY_POD]]
        filing_terms = min(choices, key=lambda terms: _count_filed(self._selectors_by_term, terms))
        search_terms = min(choices, key=lambda terms: _count_filed(self._addresses_by_term, terms))
        for term in filing_terms:
            self._selectors_by_term.setdefault(term, set()).add(selector)
        addresses = {
            address
            for term in search_terms
            for address in self._addresses_by_term.get(term, ())
            if selector.matches(self.pods[address].labels or {})
        }
        self.addresses_by_selector[selector] = addresses
        for address in addresses:
            self.selectors_by_address[address].add(selector)

    def remove_selector(self, selector: Selector) -> None:
        """Undo `add_selector`."""
        # The terms that `add_selector` chose are not recorded, so all candidates are tried.
        for terms in (*_required_terms(selector), [_EVERY_POD]):
            for term in terms:
                discard(self._selectors_by_term, term, selector)
        for address in self.addresses_by_selector.pop(selector):
            self.selectors_by_address[address].remove(selector)


def add_count[K](counts: Counter[K], key: K, step: int) -> None:
    """Change a count, and remove its key at zero."""
    counts[key] += step
    if not counts[key]:
        del counts[key]


def discard[K, V](groups: dict[K, set[V]], key: K, value: V) -> None:
    """Remove a value from its group, and delete the group once it is empty."""
    if (group := groups.get(key)) is not None:
        group.discard(value)
        if not group:
            del groups[key]


def _terms(labels: Mapping[str, str]) -> Iterator[Term]:
    yield _EVERY_POD
    yield from labels.items()
    yield from ((key, None) for key in labels)


def _required_terms(selector: Selector) -> Iterator[list[Term]]:
    """For each requirement that needs a label, yield the terms of which a pod must have one."""
    for requirement in selector.requirements:
        if requirement.operator in ("=", "in"):
            yield [(requirement.key, value) for value in requirement.values]
        elif requirement.operator == "exists":
            yield [(requirement.key, None)]


def _count_filed[V](groups: Mapping[Term, set[V]], terms: list[Term]) -> int:
    return sum(len(groups.get(term, ())) for term in terms)
