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
    """Return a `Health` of static/protocol.d.ts. Starting objects do not count as healthy."""
    cards = Cards(model, findings)
    snapshot = model.snapshot
    states: dict[str, Mapping[State, int]] = {}
    if snapshot.has_read(Node):
        states["nodes"] = model.nodes.states
    if snapshot.has_read(Pod, namespace) or snapshot.has_read(Deployment, namespace):
        workloads = model.workloads.roots(namespace)
        states["workloads"] = Counter(map(cards.of_workload, workloads))
    if snapshot.has_read(Pod, namespace):
        states["pods"] = model.pod_states(namespace)
    if snapshot.has_read(Service, namespace):
        services = snapshot.list(Service, namespace)
        states["services"] = Counter(
            cards.of_service(service, cards.backends(service)) for service in services
        )
    return {
        "findings": [to_json(finding) for finding in findings[:FINDINGS_MAX]],
        "more": max(0, len(findings) - FINDINGS_MAX),
        "counts": {name: _tally(counts) for name, counts in states.items()},
        "failing": [name for name, counts in states.items() if counts.get("error")],
        "unreadable": model.unreadable(namespace),
    }


def _tally(states: Mapping[State, int]) -> Json:
    return {
        "total": sum(states.values()),
        "healthy": sum(states.get(state, 0) for state in HEALTHY),
    }
