"""Adds automatic rollback to the Deployment, StatefulSet and DaemonSet controllers.

The state machine is in `core/workloads/rollback.py`, which is imported on first use. When it raises
`LookupNeeded`, this module makes the API call and runs it again.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Namespace, Node
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.contracts import auto_rollback
from pybernetes.contracts.auto_rollback import DEADLINE, ENABLED, STATE, WINDOW
from pybernetes.machinery import errors, fields

from ...core.accounts import user_of
from ...core.actions import Action, Create, Object, Patch
from ...shell import Controller
from ..parts import ControllerContext

if TYPE_CHECKING:
    from ...core.workloads.rollback_inputs import Inputs, Reference

_SETTING_ANNOTATIONS: Final = (ENABLED, WINDOW, DEADLINE)


class _Plan(NamedTuple):
    """What the workload's controller observed, and the actions that follow from it."""

    observed: Any
    actions: Iterator[Action]


class Rollbacks:
    """Builds the controller of one workload kind, with rollback around its normal `reconcile`.

    `owners` is the informer of the workloads. A workload that has not opted in goes straight to
    `reconcile`.
    """

    def __init__(
        self,
        context: ControllerContext,
        owners: Informer[Any],
        reconcile: Callable[[Any], Iterator[Action]],
    ) -> None:
        self._context = context
        self._caches = context.caches
        self._owners = owners
        self._reconcile = reconcile

    def controller(
        self,
        name: str,
        *,
        observe: Callable[[Key], Awaitable[Any]],
        needs: Iterable[Informer[Any]],
        size: Callable[[Any], int] = lambda observed: len(observed.pods),
    ) -> Controller[Key, Any]:
        """Build the controller.

        A controller first calls `observe` to gather a workload's inputs, and then a pure function
        to get actions. Only the first phase can call the API, so the rollback is decided there, and
        the second phase just returns the planned actions.
        """

        async def make_plan(key: Key) -> _Plan | None:
            observed = await observe(key)
            return None if observed is None else _Plan(observed, await self._decide(observed))

        caches = self._caches
        self._controller = self._context.controller(
            name,
            observe=make_plan,
            reconcile=lambda plan: plan.actions,
            keys=lambda: map(key_of, self._owners.list()),
            needs=(self._owners, *needs, caches.pods, caches.nodes, caches.namespaces),
            size=lambda plan: size(plan.observed),
        )
        caches.namespaces.add_handler(self._namespace_changed)
        return self._controller

    def is_enabled(self, owner: Object) -> bool:
        """Whether the workload's annotation, or else its namespace's, turns rollback on."""
        meta = owner.metadata
        own_value = meta.annotations.get(ENABLED)
        value = own_value or self._namespace_annotations(meta.namespace).get(ENABLED)
        return value == "true"

    async def _decide(self, workload_observed: Any) -> Iterator[Action]:
        """Return the actions for a workload."""
        owner = workload_observed.owner
        meta = owner.metadata
        has_rollback_state = STATE in meta.annotations
        if meta.deletion_timestamp or not (has_rollback_state or self.is_enabled(owner)):
            return self._reconcile(workload_observed)
        from ...core.workloads import rollback, rollback_actions, rollback_kinds
        from ...core.workloads.rollback_inputs import LookupNeeded

        if not self.is_enabled(owner):  # it has opted out, so its stored state is removed
            return iter([rollback_actions.turn_off(owner)])
        rollback_observed = rollback_kinds.translate(
            workload_observed,
            {**self._namespace_annotations(meta.namespace), **meta.annotations},
            _NodesByName(self._caches.nodes),
            is_refused=bool(self._controller.rejection_message(key_of(owner))),
        )
        while True:
            try:
                step = rollback.advance(rollback_observed, auto_rollback.state_of(meta.annotations))
            except LookupNeeded as needed:
                request = needed.request
            else:
                return rollback_actions.reconcile(
                    rollback_observed,
                    step,
                    lambda workload: self._reconcile(replace(workload_observed, owner=workload)),
                )
            await self._look_up(request, owner, into=rollback_observed.inputs)

    async def _look_up(
        self, request: "set[Reference] | Create | Patch", owner: Object, *, into: "Inputs"
    ) -> None:
        """Read the requested objects, or try the requested write as a dry run."""
        if isinstance(request, set):
            for reference in request:
                into.objects[reference] = await self._get(owner.metadata.namespace, reference)
        else:
            error = await self._dry_run(owner, request)
            into.dry_runs.append((request, error))

    async def _get(self, namespace: str, reference: "Reference") -> Any:
        """Return a referenced object, or None if it does not exist.

        This lists by name, because the controller manager's role may list more than it may get.
        """
        selector = str(fields.Term("metadata.name", reference.name))
        listed = await self._context.own_client.list(
            reference.kind, namespace, field_selector=selector
        )
        return next(iter(listed.items), None)

    async def _dry_run(self, owner: Object, write: Create | Patch) -> errors.ApiError | None:
        """Try a write as the controller that would make it; return its error, or None."""
        meta = owner.metadata
        client = self._context.client.with_options(dry_run=True)
        try:
            if isinstance(write, Patch):
                await client.patch(type(owner), meta.name, write.tree, meta.namespace)
            else:
                # A Deployment's pods are created by the ReplicaSet controller, so impersonate it.
                user = user_of("replicaset") if isinstance(owner, Deployment) else None
                await client.with_options(user=user).create(write.kind, write.tree, meta.namespace)
        except errors.Unavailable, errors.Timeout, errors.TooManyRequests, errors.Conflict:
            raise  # transient, so it does not tell whether admission accepts the write
        except errors.ApiError as error:
            return error
        return None

    def _namespace_annotations(self, name: str) -> Mapping[str, str]:
        namespace = self._caches.namespaces.get("", name)
        return namespace.metadata.annotations if namespace else {}

    def _namespace_changed(self, old: Namespace | None, new: Namespace | None) -> None:
        """Queue a namespace's workloads if its rollback annotations have changed."""
        if new is None:
            return
        before = old.metadata.annotations if old else {}
        after = new.metadata.annotations
        if any(before.get(key) != after.get(key) for key in _SETTING_ANNOTATIONS):
            for owner in self._owners.list(new.metadata.name):
                self._controller.queue.add(key_of(owner))


class _NodesByName(Mapping[str, Node]):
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
