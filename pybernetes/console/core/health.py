"""The value of the health view."""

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
    cards, snapshot = Cards(model, findings), model.snapshot
    counts: Json = {}
    if snapshot.has_read(Node):
        counts["nodes"] = _tally(model.nodes.states)
    if snapshot.has_read(Pod, namespace) or snapshot.has_read(Deployment, namespace):
        workloads = model.workloads.roots(namespace)
        counts["workloads"] = _tally(Counter(map(cards.of_workload, workloads)))
    if snapshot.has_read(Pod, namespace):
        counts["pods"] = _tally(model.pod_states(namespace))
    if snapshot.has_read(Service, namespace):
        services = snapshot.list(Service, namespace)
        states = Counter(cards.of_service(each, cards.backends(each)) for each in services)
        counts["services"] = _tally(states)
    return {
        "findings": [to_json(each) for each in findings[:FINDINGS_MAX]],
        "more": max(0, len(findings) - FINDINGS_MAX),
        "counts": counts,
        "unreadable": model.unreadable(namespace),
    }


def _tally(states: Mapping[State, int]) -> Json:
    return {
        "total": sum(states.values()),
        "healthy": sum(states.get(state, 0) for state in HEALTHY),
    }
