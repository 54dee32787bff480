"""PodDisruptionBudgets (PDBs), indexed by the pods that they protect."""

from collections import Counter
from collections.abc import Iterable, Iterator, MutableMapping, Sequence

from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector
from pybernetes.primitives.memo import BoundedCache

from .framework import PodInfo

_NamespaceAndLabels = tuple[str, frozenset[tuple[str, str]]]


class PdbIndex(MutableMapping[str, PodDisruptionBudget]):
    """All PDBs by namespace/name, updated by watch events."""

    def __init__(self, *, needs_labels: bool = False) -> None:
        """Create an empty index.

        Preemption sets `needs_labels`. Then an empty selector selects no pod, and no PDB selects a
        pod without labels.
        """
        self._needs_labels = needs_labels
        self._all: dict[str, PodDisruptionBudget] = {}
        self._selectors: dict[str, dict[str, Selector]] = {}  # by namespace, then namespace/name
        self._matches: BoundedCache[_NamespaceAndLabels, tuple[str, ...]] = BoundedCache()
        """The keys of the PDBs that select a pod, cached until a selector changes."""

    def __getitem__(self, key: str) -> PodDisruptionBudget:
        return self._all[key]

    def __setitem__(self, key: str, pdb: PodDisruptionBudget) -> None:
        old = self._all.get(key)
        self._all[key] = pdb
        if old is None or old.spec.selector != pdb.spec.selector:
            selector = labels.from_label_selector(pdb.spec.selector)
            if self._needs_labels and selector.is_everything:
                selector = labels.NOTHING
            self._selectors.setdefault(pdb.metadata.namespace, {})[key] = selector
            self._matches.clear()

    def __delitem__(self, key: str) -> None:
        namespace = self._all.pop(key).metadata.namespace
        del self._selectors[namespace][key]
        if not self._selectors[namespace]:
            del self._selectors[namespace]
        self._matches.clear()

    def __iter__(self) -> Iterator[str]:
        return iter(self._all)

    def __len__(self) -> int:
        return len(self._all)

    def of(self, pod: PodInfo) -> Iterable[str]:
        """Return the keys of the PDBs that select a pod and do not list it in disruptedPods."""
        meta = pod.pod.metadata
        selectors = self._selectors.get(meta.namespace)
        if not selectors or (self._needs_labels and not meta.labels):
            return ()
        cache_key = meta.namespace, frozenset(meta.labels.items())
        pdb_keys = self._matches.get(cache_key)
        if pdb_keys is None:
            matching = (key for key, selector in selectors.items() if selector.matches(meta.labels))
            pdb_keys = self._matches.put(cache_key, tuple(matching))
        return [key for key in pdb_keys if meta.name not in self._all[key].status.disrupted_pods]

    def violating(self, pods: Sequence[PodInfo], terminating: Counter[str]) -> set[str]:
        """Return the uids of the pods whose eviction would violate a PDB if all were evicted.

        `terminating` counts the evictions per PDB that its status does not reflect yet.

        Kubernetes: `filterPodsWithPDBViolation`, `filterVictimsWithPDBViolation`.
        """
        if not self._all:
            return set()
        disruptions = terminating.copy()
        violating = set()
        for pod in pods:
            for key in self.of(pod):
                disruptions[key] += 1
                if disruptions[key] > self._all[key].status.disruptions_allowed:
                    violating.add(pod.uid)
        return violating
