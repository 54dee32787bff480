"""The web console's in-memory model of a cluster, behind its health, map and relations views.

Informers pass every change to `Model.apply`. That updates the `Snapshot`, on which the diagnosis
runs, and totals by workload, node and pod state, so that no view has to walk all pods.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.networking_v1 import Ingress
from pybernetes.diagnosis.core.findings import Ref, resource_name
from pybernetes.diagnosis.core.gateway_objects import GatewayObject
from pybernetes.diagnosis.core.snapshot import KINDS, WORKLOADS, Snapshot
from pybernetes.machinery.resource import Resource

from . import pod_states, routes
from .nodes import Nodes, is_heartbeat
from .pod_states import State
from .routes import Route
from .workloads import Key, Workloads


class Model:
    """An in-memory model of the objects that the user may list."""

    def __init__(self) -> None:
        self.snapshot = Snapshot()
        self.workloads = Workloads()
        self.nodes = Nodes()
        self.routes: dict[Key, Route] = {}
        """The Ingresses and the Gateway API routes."""
        self._pod_counts: dict[str, Counter[State]] = {}
        """The number of pods in each state, by namespace; "" has the totals."""
        self._resource_by_group_and_kind = {
            (kind.resource.group, kind.resource.kind): kind.resource for kind in KINDS
        }
        self._readable_namespaces: dict[type[Any], set[str]] = {}

    def apply(self, old: Any, new: Any) -> bool:
        """Apply a change as an informer reports it. Return whether a view can be affected."""
        obj = new or old
        if new is None:
            self.snapshot.remove(obj)
        else:
            self.snapshot.put(obj)
        if isinstance(obj, Pod):
            self._apply_pod(old, new)
        elif isinstance(obj, Node):
            if old is not None and new is not None and is_heartbeat(old, new):
                return False
            self.nodes.apply(old, new)
        elif isinstance(obj, WORKLOADS):
            self.workloads.apply(old, new)
        elif isinstance(obj, Ingress | GatewayObject) and obj.resource.kind != "Gateway":
            if new is None:
                del self.routes[Key.of(old)]
            else:
                self.routes[Key.of(new)] = routes.of(new)
        return True

    def set_readable(self, kind: type[Any], namespaces: Iterable[str]) -> None:
        """Record the namespaces in which a kind has been listed; the empty one means all."""
        self._readable_namespaces[kind] = set(namespaces)
        # Marking the kind as unreadable first clears the namespaces that were recorded before.
        self.snapshot.mark_unreadable(kind)
        for namespace in self._readable_namespaces[kind]:
            self.snapshot.mark_read(kind, namespace)

    def forget_kind(self, kind: type[Any]) -> None:
        """Record that a kind is no longer served."""
        self._readable_namespaces.pop(kind, None)
        # Clear the kind's readable namespaces, but do not leave it listed as unreadable.
        self.snapshot.mark_unreadable(kind)
        self.snapshot.unreadable_resources.discard(resource_name(kind.resource))

    def unreadable(self, namespace: str) -> list[str]:
        """Return the resources that could not be listed for a view of this namespace."""
        missing = (
            kind
            for kind in self._readable_namespaces
            if not self.snapshot.has_read(kind, namespace)
        )
        return sorted(resource_name(kind.resource) for kind in missing)

    def scope(self, selected: str, own_namespace: str) -> str:
        """Return the namespace to show, or "" for all.

        If none is selected and the user may not list all pods, it is the user's own.
        """
        if selected:
            return selected
        return "" if self.snapshot.has_read(Pod) else own_namespace

    def pod_states(self, namespace: str) -> Mapping[State, int]:
        """Return how many pods have each state, in one namespace or in all."""
        return self._pod_counts.get(namespace, {})

    def add_resources(self, resources: Iterable[Resource]) -> bool:
        """Add resources to the table in which `ref` looks up kinds. Return whether it changed."""
        before = self._resource_by_group_and_kind
        self._resource_by_group_and_kind = before | {
            (resource.group, resource.kind): resource for resource in resources
        }
        return self._resource_by_group_and_kind != before

    def ref(self, key: Key) -> Ref:
        """Return the reference by which the page opens an object."""
        resource = self._resource_by_group_and_kind.get((key.group, key.kind))
        if resource is not None:
            return Ref.to(resource, key.namespace, key.name)
        name = f"{key.kind.lower()}.{key.group}".rstrip(".")  # as kubectl accepts it
        return Ref(name, key.kind, key.namespace, key.name)

    def _apply_pod(self, old: Pod | None, new: Pod | None) -> None:
        """Subtract a pod's old version from the totals, and add its new one."""
        changes = [
            (pod, pod_states.state(pod), delta) for pod, delta in ((old, -1), (new, 1)) if pod
        ]
        for pod, state, delta in changes:
            self.nodes.count_pod(pod, state, delta)
            for namespace in ("", pod.metadata.namespace):
                counts = self._pod_counts.get(namespace)
                if counts is None:
                    counts = self._pod_counts[namespace] = Counter()
                counts[state] += delta
                if delta < 0 and not counts.total():
                    del self._pod_counts[namespace]
        # For an added or deleted pod there is only one change, so these two are the same.
        _, old_state, _ = changes[0]
        _, new_state, _ = changes[-1]
        has_same_state = old_state == new_state
        if old and new and has_same_state and self.workloads.replace_pod(old, new, new_state):
            return
        if old is not None:
            self.workloads.remove_pod(old, old_state)
        if new is not None:
            self.workloads.add_pod(new, new_state)
