"""The nodes of the map, with totals of their pods that each event updates in O(1)."""

from collections import Counter

from pybernetes.api.core_v1 import Node, Pod, PodSpec
from pybernetes.machinery import quantity
from pybernetes.rules import pod_resources

from . import states
from .pod_states import State
from .rows import natural

Row = tuple[str, State, int, int, int, int]
"""A `MapNode` of static/protocol.d.ts."""


class Nodes:
    """A row for each node. Rows are rebuilt on demand, and only those that have changed."""

    def __init__(self) -> None:
        self.states: Counter[State] = Counter()
        self._nodes: dict[str, tuple[State, int, int]] = {}
        """Each node's state and allocatable CPU and memory."""
        self._totals: dict[str, list[int]] = {}
        """Per-node totals: pods, unhealthy pods, requested CPU and memory.

        Pods may arrive before their node.
        """
        self._rows: dict[str, Row] = {}
        self._order: list[str] | None = None
        self._last_spec = PodSpec()
        self._last_requests = 0, 0

    def apply(self, old: Node | None, new: Node | None) -> None:
        """Apply a change of a node."""
        if old is not None:
            self.states[self._nodes.pop(old.metadata.name)[0]] -= 1
            self._rows.pop(old.metadata.name, None)
        if new is not None:
            state = states.of_object(new).state
            allocatable = new.status.allocatable
            cpu = allocatable.get("cpu", 0)
            memory = allocatable.get("memory", 0)
            self._nodes[new.metadata.name] = state, quantity.milli(cpu), quantity.value(memory)
            self.states[state] += 1
        if old is None or new is None:
            self._order = None

    def count_pod(self, pod: Pod, state: State, step: int) -> None:
        """Add a pod to its node's totals, or with a `step` of -1 subtract it."""
        name = pod.spec.node_name
        if not name or pod.status.phase in ("Succeeded", "Failed"):
            return
        cpu, memory = self._requests(pod.spec)
        totals = self._totals.setdefault(name, [0, 0, 0, 0])
        totals[0] += step
        totals[1] += step if state in ("warning", "error") else 0
        totals[2] += step * cpu
        totals[3] += step * memory
        if not totals[0]:
            del self._totals[name]
        self._rows.pop(name, None)

    def rows(self) -> list[Row]:
        """Return all nodes, in natural order of their names."""
        if self._order is None:
            self._order = sorted(self._nodes, key=natural)
        return [self._rows.get(name) or self._row(name) for name in self._order]

    def _row(self, name: str) -> Row:
        state, cpu_max, memory_max = self._nodes[name]
        pods, unhealthy, cpu, memory = self._totals.get(name, (0, 0, 0, 0))
        row = name, state, pods, unhealthy, _percent(cpu, cpu_max), _percent(memory, memory_max)
        self._rows[name] = row
        return row

    def _requests(self, spec: PodSpec) -> tuple[int, int]:
        """Return a pod's CPU and memory requests.

        Consecutive pods usually share their containers.
        """
        last = self._last_spec
        if not (
            spec.containers is last.containers
            and spec.init_containers == last.init_containers
            and (spec.resources, spec.overhead) == (last.resources, last.overhead)
        ):
            requested = pod_resources.requested(spec)
            self._last_spec = spec
            self._last_requests = requested.get("cpu", 0), requested.get("memory", 0)
        return self._last_requests


def is_heartbeat(old: Node, new: Node) -> bool:
    """Return whether an update changed nothing that a view or a rule reads."""
    return _relevant_fields(old) == _relevant_fields(new)


def _relevant_fields(node: Node) -> object:
    meta = node.metadata
    status = node.status
    conditions = [(each.type, each.status, each.reason, each.message) for each in status.conditions]
    metadata = meta.labels, meta.deletion_timestamp, meta.finalizers, meta.owner_references
    return metadata, node.spec, status.allocatable, conditions


def _percent(part: int, total: int) -> int:
    return round(100 * part / total) if total else 0
