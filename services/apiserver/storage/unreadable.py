"""Tracks the stored objects that the API server cannot decrypt, decode or convert.

A list that would contain one fails, as in Kubernetes: clients would treat an omitted object as
deleted, and delete its dependents.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Resource

from ..core.watching.unreadable import Unreadable, read_error
from . import paths

LOGGED_MAX = 100
"""Maximum number of keys logged at once, since a missing encryption key affects every Secret."""

GroupResource = tuple[str, str]
"""The group and plural of a resource."""

log = get_logger("storage")


class UnreadableObjects:
    """Unreadable objects by resource and key."""

    def __init__(self) -> None:
        self.errors: Counter[GroupResource] = Counter()
        """How often an object could not be decrypted, decoded or converted."""
        self._by_resource: dict[GroupResource, dict[str, Unreadable]] = {}
        self._unreported: dict[str, tuple[GroupResource, Unreadable]] = {}

    def __iter__(self) -> Iterator[Unreadable]:
        for by_key in self._by_resource.values():
            yield from by_key.values()

    def of(self, resource: Resource) -> Mapping[str, Unreadable]:
        """Return a resource's unreadable objects by key."""
        return self._by_resource.get((resource.group, resource.plural), {})

    def counts(self) -> Mapping[GroupResource, int]:
        """Return the number of unreadable objects of each resource that ever had one."""
        return {owner: len(unreadables) for owner, unreadables in self._by_resource.items()}

    def add(self, owner: GroupResource, unreadable: Unreadable) -> None:
        """Record that a key is unreadable; `report` logs it."""
        self._by_resource.setdefault(owner, {})[unreadable.key] = unreadable
        self._unreported[unreadable.key] = (owner, unreadable)

    def discard(self, owner: GroupResource, key: str) -> bool:
        """Forget a key; return whether it was unreadable."""
        unreadables = self._by_resource.get(owner)
        if not unreadables or unreadables.pop(key, None) is None:
            return False
        self._unreported.pop(key, None)
        return True

    def clear(self) -> None:
        """Forget all keys."""
        self._by_resource = {owner: {} for owner in self._by_resource}
        self._unreported.clear()

    def log_new(self) -> None:
        """Log and count the keys that were added and are still unreadable."""
        if not self._unreported:
            return
        for number, (owner, unreadable) in enumerate(self._unreported.values()):
            self.errors[owner] += 1
            if number < LOGGED_MAX:
                log.error("unreadable object", key=unreadable.key, why=unreadable.why)
        if len(self._unreported) > LOGGED_MAX:
            log.error("more unreadable objects", count=len(self._unreported) - LOGGED_MAX)
        self._unreported.clear()

    def report_conversion_failure(self, resource: Resource, keys: Sequence[str], why: str) -> None:
        """Log and count a failure of a conversion webhook. Every request tries again."""
        self.errors[resource.group, resource.plural] += len(keys)
        log.error("conversion failed", key=keys[0], objects=len(keys), why=why)

    def check(self, resource: Resource, namespace: str, name: str = "") -> None:
        """Raise StorageReadError if an object is unreadable. Empty arguments match everything."""
        by_key = self._by_resource.get((resource.group, resource.plural))
        if not by_key:
            return
        if name and (namespace or not resource.namespaced):
            only = by_key.get(paths.key(resource, namespace, name))
            unreadables = [] if only is None else [only]
        else:
            prefix = paths.collection(resource, namespace)
            suffix = f"/{name}" if name else ""
            unreadables = [
                unreadable
                for key, unreadable in by_key.items()
                if key.startswith(prefix) and key.endswith(suffix)
            ]
        if unreadables:
            raise read_error(resource.group, resource.plural, unreadables)
