"""Adds automatic rollback to a workload controller. Its core is imported on first use."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from pybernetes.api.core_v1 import Namespace, Node
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery.auto_rollback import DEADLINE, ENABLED, STATE, WINDOW

from ...core.actions import Action, Object
from ...shell import Controller
from ..parts import ControllerContext

_SETTINGS: Final = (ENABLED, WINDOW, DEADLINE)


class Rollbacks:
    """Wraps a kind's reconciler; a workload that has not opted in goes straight to it."""

    def __init__(
        self,
        context: ControllerContext,
        owners: Informer[Any],
        reconcile: Callable[[Any], Iterator[Action]],
    ) -> None:
        self._caches = context.caches
        self._owners = owners
        self._reconcile = reconcile

    def attach(self, controller: Controller[Key, Any]) -> None:
        """Requeue a namespace's workloads in `controller` when its settings change."""
        self._controller = controller
        self._caches.namespaces.add_handler(self._namespace_changed)

    def is_enabled(self, owner: Object) -> bool:
        meta = owner.metadata
        value = meta.annotations.get(ENABLED) or self._inherited(meta.namespace).get(ENABLED)
        return value == "true"

    def reconcile(self, observed: Any) -> Iterator[Action]:
        owner = observed.owner
        meta = owner.metadata
        if meta.deletion_timestamp or not (STATE in meta.annotations or self.is_enabled(owner)):
            return self._reconcile(observed)
        from ...core.workloads import rollback_kinds

        settings = {**self._inherited(meta.namespace), **meta.annotations}
        refusal = self._controller.rejection_message(key_of(owner))
        nodes = _ByName(self._caches.nodes)
        return rollback_kinds.reconcile(observed, self._reconcile, settings, nodes, refusal)

    def _inherited(self, name: str) -> Mapping[str, str]:
        namespace = self._caches.namespaces.get("", name)
        return namespace.metadata.annotations if namespace else {}

    def _namespace_changed(self, old: Namespace | None, new: Namespace | None) -> None:
        if new is None:
            return
        before, after = old.metadata.annotations if old else {}, new.metadata.annotations
        if any(before.get(key) != after.get(key) for key in _SETTINGS):
            for owner in self._owners.list(new.metadata.name):
                self._controller.queue.add(key_of(owner))


class _ByName(Mapping[str, Node]):
    """A view of the cached nodes, so that a reconcile need not copy them."""

    def __init__(self, nodes: Informer[Node]) -> None:
        self._nodes = nodes

    def __getitem__(self, name: str) -> Node:
        if (node := self._nodes.get("", name)) is None:
            raise KeyError(name)
        return node

    def __iter__(self) -> Iterator[str]:
        return (node.metadata.name for node in self._nodes.list())

    def __len__(self) -> int:
        return len(self._nodes.list())
