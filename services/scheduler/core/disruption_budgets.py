"""PodDisruptionBudgets (PDBs), indexed by the pods that they protect."""

from collections import Counter
from collections.abc import Iterable, Iterator, MutableMapping, Sequence

from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector

from .framework import PodInfo
from .pod_needs import KNOWN_MAX


class Budgets(MutableMapping[str, PodDisruptionBudget]):
    """All PDBs by namespace/name, updated by watch events."""

    def __init__(self) -> None:
        self._all: dict[str, PodDisruptionBudget] = {}
        self._selectors: dict[str, dict[str, Selector]] = {}  # by namespace, then namespace/name
        self._found: dict[tuple[str, frozenset[tuple[str, str]]], tuple[str, ...]] = {}

    def __getitem__(self, key: str) -> PodDisruptionBudget:
        return self._all[key]

    def __setitem__(self, key: str, budget: PodDisruptionBudget) -> None:
        old = self._all.get(key)
        self._all[key] = budget
        if old is None or old.spec.selector != budget.spec.selector:
            selector = labels.from_label_selector(budget.spec.selector)
            self._selectors.setdefault(budget.metadata.namespace, {})[key] = selector
            self._found.clear()

    def __delitem__(self, key: str) -> None:
        namespace = self._all.pop(key).metadata.namespace
        del self._selectors[namespace][key]
        self._found.clear()

    def __iter__(self) -> Iterator[str]:
        return iter(self._all)

    def __len__(self) -> int:
        return len(self._all)

    def of(self, pod: PodInfo) -> Iterable[str]:
        """Return the PDBs that select a pod, except those that list it in disruptedPods."""
        meta = pod.pod.metadata
        there = self._selectors.get(meta.namespace)
        if not there:
            return ()
        alike = meta.namespace, frozenset(meta.labels.items())
        found = self._found.get(alike)
        if found is None:
            if len(self._found) >= KNOWN_MAX:
                self._found.clear()
            found = self._found[alike] = tuple(
                key for key, selector in there.items() if selector.matches(meta.labels)
            )
        return [key for key in found if meta.name not in self._all[key].status.disrupted_pods]

    def broken_by(self, pods: Sequence[PodInfo], leaving: Counter[str]) -> set[str]:
        """Return the uids of the pods whose eviction would violate a PDB if all were evicted.

        `terminating` counts the evictions per PDB that its status does not reflect yet.
        """
        gone, kept = leaving.copy(), set()
        for pod in pods if self._all else ():
            for key in self.of(pod):
                gone[key] += 1
                if gone[key] > self._all[key].status.disruptions_allowed:
                    kept.add(pod.uid)
        return kept
