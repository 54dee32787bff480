"""Builds the web console's cards: the small boxes that show an object's name, state and detail.

A card's state is the worse of the object's own state and the severity of the findings that involve
the object.
"""

from collections.abc import Collection, Iterable
from typing import Final

from pybernetes.api.core_v1 import Pod, Service
from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.machinery.resource import Json

from . import states
from .model import Model
from .pod_states import RANK, WORST_FIRST, State
from .states import Summary
from .workloads import Key, Workload

HEALTHY: Final[tuple[State, ...]] = ("ok", "idle")


def key_of(ref: Ref) -> Key:
    """Return the key of the object that `ref` names."""
    _plural, _, group = ref.resource.partition(".")  # such as "deployments.apps"
    return Key(ref.name, ref.namespace, ref.kind, group)


class Cards:
    """Builds the cards of objects; an instance is valid until the model changes."""

    def __init__(self, model: Model, findings: Iterable[Finding]) -> None:
        self.model = model
        self.severities: dict[Key, State] = {}
        for finding in findings:  # the worst come first, so an object keeps its worst severity
            for ref in finding.chain + finding.also_affects:
                self.severities.setdefault(key_of(ref), finding.severity)

    def state(self, key: Key, own_state: State) -> State:
        """Return an object's state: the worse of `own_state` and its findings' severity."""
        severity = self.severities.get(key)
        if severity is None or RANK[own_state] < RANK[severity]:
            return own_state
        return severity

    def of_workload(self, workload: Workload) -> State:
        """Return the state of a workload."""
        return self.state(workload.key, workload.summary().state)

    def backends(self, service: Service) -> set[Workload]:
        """Return the workloads that a Service selects."""
        return self.model.workloads.selected_by(service.metadata.namespace, service.spec.selector)

    def of_service(self, service: Service, backends: Collection[Workload]) -> State:
        """Return the state of a Service: "ok" if any pod behind it is ready.

        If no pod is ready, the Service gets the worst state of its workloads, except that "ok"
        becomes "busy". A Service that selects no workload gets "warning". Pods do not count if the
        Service has no selector, or if the console has not read the namespace's pods.
        """
        own_state: State = "ok"
        has_read_pods = self.model.snapshot.has_read(Pod, service.metadata.namespace)
        expects_pods = has_read_pods and service.spec.selector
        if service.metadata.deletion_timestamp is not None:
            own_state = "idle"
        elif expects_pods and not any(backend.has_ready() for backend in backends):
            backend_states = set(map(self.of_workload, backends))
            worst: State = next(
                (state for state in WORST_FIRST if state in backend_states), "warning"
            )
            own_state = "busy" if worst == "ok" else worst
        return self.state(Key.of(service), own_state)

    def card(self, key: Key, summary: Summary) -> Json:
        """Return a `Card` of static/protocol.d.ts."""
        card: Json = self.model.ref(key)._asdict()
        return card | {"state": self.state(key, summary.state), "detail": summary.detail}

    def summary(self, key: Key) -> Summary:
        """Return the state and the detail text of an object of any kind.

        An object that is known not to exist gets a warning. An object that merely is not loaded is
        "ok" here; `card` still applies its findings.
        """
        if (route := self.model.routes.get(key)) is not None:
            return route.summary
        if (workload := self.model.workloads.get(key)) is not None:
            return workload.summary()
        ref = self.model.ref(key)
        snapshot = self.model.snapshot
        obj = snapshot.find(ref)
        if isinstance(obj, Service):
            return Summary(self.of_service(obj, self.backends(obj)), states.of_object(obj).detail)
        if obj is not None:
            return states.of_object(obj)
        if snapshot.is_known_missing(ref):
            return Summary("warning", "not found")
        return Summary("ok", "")
