"""Deletes one object: normal deletion, and unsafe deletion of an unreadable object.

An object is unreadable here if it cannot be decrypted, decoded or converted.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/registry/generic/registry/store.go and
corrupt_obj_deleter.go.
"""

from collections.abc import Awaitable, Callable
from functools import partial

import orjson

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.errors import StorageReadError, Unexplained
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core import strategies
from ..core.auth.accesses import access_to
from ..core.auth.grants import Access
from ..core.resource import Requester
from ..core.writing import deletion, versions
from ..storage import paths
from ..storage.cache import Caches
from ..storage.etcd import Committed, Etcd, KeyValue, Transaction
from .decision_runner import run_decision
from .reviewing import Review
from .transact import Decide, Decision, Leave, Remove, Store

UNSAFE_VERB = "unsafe-delete-ignore-read-errors"
"""The RBAC verb that an unsafe deletion needs in addition to `delete`."""

log = get_logger("storage")


def delete_decision(
    served: ResourceType, name: str, options: Json, review: Review, clock: Clock
) -> Decide:
    """Return the function that decides on a normal delete. `options` is a DeleteOptions."""
    resource = served.resource
    strategy = strategies.of(served)

    def decide(old: Json | None) -> Decision:
        if old is None:
            raise errors.not_found(resource, name)
        review.record(old=versions.from_storage(old, served), new=None)  # for validating admission
        # `deletion` has Kubernetes' rules. Translate its result into a decision of `transact`.
        current = versions.restored(old, served)
        match deletion.decide(current, options, strategy, resource, clock.now()):
            case deletion.Remove(final_state):
                return Remove(final_state)
            case deletion.Mark(obj):
                return Store(obj)
            case _:
                return Leave() if current == old else Store(current)

    return decide


def removal_decision(resource: Resource, marked: bytes) -> Decide:
    """Return the function that decides to remove an object whose grace period was just set to 0.

    `marked` is the object's JSON after that write. A newer object of the same name is left alone.
    """
    metadata = orjson.loads(marked)["metadata"]

    def decide(old: Json | None) -> Decision:
        if old is None or old["metadata"]["uid"] != metadata["uid"]:
            raise errors.not_found(resource, metadata["name"])
        return Remove(old)

    return decide


class UnsafeDeletions:
    """Removes unreadable objects from the store, without admission, finalizers or grace period."""

    def __init__(
        self, etcd: Etcd, caches: Caches, authorize: Callable[[Requester, Access], Awaitable[None]]
    ) -> None:
        self._etcd = etcd
        self._caches = caches
        self._authorize = authorize

    async def delete(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        user: Requester | None,
        *,
        dry_run: bool,
    ) -> Json:
        """Delete an unreadable object and return a Status.

        Raises Forbidden if the user lacks UNSAFE_VERB, and Invalid if the object is readable.
        """
        resource = served.resource
        if user is not None:
            access = access_to(
                UNSAFE_VERB, resource.group, resource.version, resource.plural, namespace, name
            )
            await self._authorize(user, access)
        key = paths.key(versions.stored_as(served), namespace, name)
        record = await self._etcd.get(key)
        if record is None:
            raise errors.not_found(resource, name)
        await self._caches.catch_up()  # a custom resource's readability depends on its current CRD
        if await self._is_readable(served, record):
            raise deletion.not_unreadable()
        status = deletion.success(resource, {"metadata": {"name": name}})
        if dry_run:
            return status
        response = await self._etcd.commit(
            Transaction(guards={key: record.revision}, deletes=[key])
        )
        if not isinstance(response, Committed):
            raise errors.conflict(resource, name, "the object was modified during its deletion")
        log.warning("unreadable object deleted", key=key, user=user.name if user else "")
        return status

    async def _is_readable(self, served: ResourceType, record: KeyValue) -> bool:
        try:
            entry = self._caches.entry_of(record, versions.stored_as(served))
            # Convert it only to see whether that fails.
            await run_decision(partial(versions.json_of, entry, served))
        # Unexplained means that the conversion webhook failed
        except StorageReadError, Unexplained:
            return False
        return True
