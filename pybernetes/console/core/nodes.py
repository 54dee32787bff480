"""The nodes on the web console's map, with totals of their pods that each event updates in O(1)."""

from collections import Counter
from typing import NamedTuple

from pybernetes.api.core_v1 import Node, Pod, PodSpec
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import pod_resources

from . import states
from .pod_states import State
from .rows import natural_key

Row = tuple[str, State, int, int, int, int]
"""A `MapNode` of static/protocol.d.ts, which is sent as an array.

It has the name, state, pods and unhealthy pods, and the requested CPU and memory in percent.
"""


@dataclass(slots=True)
class _PodTotals:
    """The unfinished pods of one node, and their requests."""

    pods: int = 0
    unhealthy: int = 0
    cpu_millis: int = 0
    memory_bytes: int = 0


_NO_PODS = _PodTotals()


class _NodeInfo(NamedTuple):
    state: State
    allocatable_cpu_millis: int
    allocatable_memory_bytes: int


class Nodes:
    """A row for each node. Rows are rebuilt on demand, and only those that have changed."""

    def __init__(self) -> None:
        self.states: Counter[State] = Counter()
        """How many nodes are in each state."""
        self._nodes: dict[str, _NodeInfo] = {}
        self._totals: dict[str, _PodTotals] = {}
        """The totals by node name. Pods may arrive before their node."""
        self._rows: dict[str, Row] = {}
        """The cached rows by node name. A change drops a row, and `rows` builds it again."""
        self._sorted_names: list[str] | None = None
        """None if the names must be sorted again."""
        # The argument and the result of the last computation in `_requests`.
        self._last_spec = PodSpec()
        self._last_requests = 0, 0

    def apply(self, old: Node | None, new: Node | None) -> None:
        """Apply a change of a node."""
        if old is not None:
            old_state = self._nodes.pop(old.metadata.name).state
            self.states[old_state] -= 1
            self._rows.pop(old.metadata.name, None)
        if new is not None:
            state = states.of_object(new).state
            allocatable = new.status.allocatable
            cpu = allocatable.get("cpu", 0)
            memory = allocatable.get("memory", 0)
            self._nodes[new.metadata.name] = _NodeInfo(
                state, quantity.milli(cpu), quantity.value(memory)
            )
            self.states[state] += 1
        if old is None or new is None:
            self._sorted_names = None

    def count_pod(self, pod: Pod, state: State, step: int) -> None:
        """Add a pod to its node's totals, or with a `step` of -1 subtract it."""
        name = pod.spec.node_name
        if not name or pod.status.phase in ("Succeeded", "Failed"):
            return
        cpu, memory = self._requests(pod.spec)
        totals = self._totals.get(name)
        if totals is None:
            totals = self._totals[name] = _PodTotals()
        totals.pods += step
        if state in ("warning", "error"):
            totals.unhealthy += step
        totals.cpu_millis += step * cpu
        totals.memory_bytes += step * memory
        if not totals.pods:
            del self._totals[name]
        self._rows.pop(name, None)

    def rows(self) -> list[Row]:
        """Return all nodes, in natural order of their names."""
        if self._sorted_names is None:
            self._sorted_names = sorted(self._nodes, key=natural_key)
        return [self._rows.get(name) or self._build_row(name) for name in self._sorted_names]

    def _build_row(self, name: str) -> Row:
        node = self._nodes[name]
        totals = self._totals.get(name, _NO_PODS)
        cpu_percent = _percent(totals.cpu_millis, node.allocatable_cpu_millis)
        memory_percent = _percent(totals.memory_bytes, node.allocatable_memory_bytes)
        row = name, node.state, totals.pods, totals.unhealthy, cpu_percent, memory_percent
        self._rows[name] = row
        return row

    def _requests(self, spec: PodSpec) -> tuple[int, int]:
        """Return a pod's requests of CPU in millicores and of memory in bytes.

        The last result is cached, since consecutive pods usually share their containers.
        """
        last = self._last_spec
        has_same_requests = (
            spec.containers is last.containers
            and spec.init_containers == last.init_containers
            and (spec.resources, spec.overhead) == (last.resources, last.overhead)
        )
        if not has_same_requests:
            requested = pod_resources.requested(spec)
            self._last_spec = spec
            self._last_requests = requested.get("cpu", 0), requested.get("memory", 0)
        return self._last_requests


def is_heartbeat(old: Node, new: Node) -> bool:
    """Return whether an update changed nothing that the console or its diagnosis reads."""
    return _relevant_fields(old) == _relevant_fields(new)


def _relevant_fields(node: Node) -> object:
    meta = node.metadata
    status = node.status
    conditions = [
        (condition.type, condition.status, condition.reason, condition.message)
        for condition in status.conditions
    ]
    metadata = meta.labels, meta.deletion_timestamp, meta.finalizers, meta.owner_references
    return metadata, node.spec, status.allocatable, conditions


def _percent(part: int, total: int) -> int:
    return round(100 * part / total) if total else 0
