"""Computes the web console's health overview: the findings, and how many objects are healthy."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.diagnosis.core.findings import Finding, to_json
from pybernetes.machinery.resource import Json

from .cards import HEALTHY, Cards
from .model import Model
from .pod_states import State

FINDINGS_MAX: Final = 100


def health(model: Model, namespace: str, findings: Sequence[Finding]) -> Json:
    """Return the overview, as the type `Health` of static/protocol.d.ts.

    For each category that could be read, such as "pods", the objects are counted by the state that
    their card in the console shows. Starting objects do not count as healthy.
    """
    cards = Cards(model, findings)
    snapshot = model.snapshot
    counts_by_category: dict[str, Mapping[State, int]] = {}
    if snapshot.has_read(Node):
        counts_by_category["nodes"] = model.nodes.states
    if snapshot.has_read(Pod, namespace) or snapshot.has_read(Deployment, namespace):
        workloads = model.workloads.roots(namespace)
        counts_by_category["workloads"] = Counter(map(cards.of_workload, workloads))
    if snapshot.has_read(Pod, namespace):
        counts_by_category["pods"] = model.pod_states(namespace)
    if snapshot.has_read(Service, namespace):
        services = snapshot.list(Service, namespace)
        counts_by_category["services"] = Counter(
            cards.of_service(service, cards.backends(service)) for service in services
        )
    return {
        "findings": [to_json(finding) for finding in findings[:FINDINGS_MAX]],
        "more": max(0, len(findings) - FINDINGS_MAX),
        "counts": {name: _tally(counts) for name, counts in counts_by_category.items()},
        "failing": [name for name, counts in counts_by_category.items() if counts.get("error")],
        "unreadable": model.unreadable(namespace),
    }


def _tally(states: Mapping[State, int]) -> Json:
    return {
        "total": sum(states.values()),
        "healthy": sum(states.get(state, 0) for state in HEALTHY),
    }
