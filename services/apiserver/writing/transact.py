"""One write of one object with optimistic concurrency: commits only if it is unchanged.

The decision is first made on the cached object, which is nearly always current, so a write costs
one transaction. Otherwise the failed transaction returns the current value, and the decision is
made again. An error based on cached objects is raised only after the store confirms them.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import field
from functools import partial

import orjson

from pybernetes.machinery import errors
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import ApiError, Timeout
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.watching.entry import Entry, value_of, with_version
from ..core.watching.unreadable import decoding_fault
from ..decision_runner import run_decision
from ..storage import paths
from ..storage.allocation import IP_ADDRESSES, Allocation
from ..storage.cache import Caches
from ..storage.etcd import Committed, Etcd, KeyValue, LeaseLostError, Refused, Transaction
from ..storage.expiry import Leases
from .charge import Charge
from .namespaces import NAMESPACES, check_open, is_surely_open

ATTEMPTS_MAX = 50
"""Maximum attempts when the object is written concurrently."""

FOLLOWED = frozenset({"admissionregistration.k8s.io"})
"""Groups that configure this server: a write returns only once the caches have it."""


@dataclass(frozen=True, slots=True)
class Store:
    """Decision: store this object."""

    tree: Json
    value: bytes | None = None
    """The encoded value, if already known; then `tree` needs only metadata."""


@dataclass(frozen=True, slots=True)
class Remove:
    """Decision: delete the object; `last` is its final state."""

    last: Json


@dataclass(frozen=True, slots=True)
class Leave:
    """Decision: leave the object unchanged."""


Decision = Store | Remove | Leave
Decide = Callable[[Json | None], Decision]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a write."""

    raw: bytes
    """The object's new state, or its last state if it was removed."""
    is_new: bool = False
    is_removed: bool = False


@dataclass(slots=True)
class _Seen:
    """The state that a write has observed so far."""

    resource: Resource
    namespace: str
    key: str
    home_key: str = ""
    """The key of the object's namespace, if it has one."""
    found: Entry | None = None
    home: Entry | None = None
    """The object's namespace, if it has one."""
    is_live: bool = False
    """Read from the store, not only from the cache."""
    taken: set[str] = field(default_factory=set)
    """Allocation keys found to be held by other Services."""

    def versions(self) -> tuple[int, int]:
        return (
            self.found.revision if self.found else 0,
            self.home.revision if self.home else 0,
        )


class Transactor:
    """Commits decisions about single objects to the store."""

    def __init__(self, etcd: Etcd, caches: Caches, allocation: Allocation, leases: Leases) -> None:
        self._etcd = etcd
        self._leases = leases
        self._caches = caches
        self._allocation = allocation

    async def write(
        self,
        resource: Resource,
        namespace: str,
        name: str,
        decide: Decide,
        *,
        dry_run: bool = False,
        prepare: Callable[[Json | None], Awaitable[None]] | None = None,
        review: Callable[[], Awaitable[None]] | None = None,
        charge: Charge | None = None,
    ) -> Outcome:
        """Decide and commit, retrying until the object is unchanged between the two.

        `decide` gets a private copy of the object with its resourceVersion, or None if it does not
        exist. `prepare` is awaited before each decision with its own copy, and `review` after it;
        network calls belong in these two. All three may raise an ApiError for the client. The
        updates in `charge` are committed together with the object.
        """
        seen = self._look(resource, namespace, name)
        if dry_run:
            await self._look_again(seen)
        for _ in range(ATTEMPTS_MAX):
            try:
                if prepare is not None:
                    await prepare(seen.found.tree() if seen.found else None)
                decision = await run_decision(partial(_decided, decide, seen.found))
                if review is not None:
                    await review()
                unchanged = seen.found if isinstance(decision, Leave) else None
                if unchanged is not None and await self._etcd.is_stale(seen.key):
                    decision = Store(unchanged.tree())  # re-encrypt with the newest key
                transaction = self._transaction(seen, decision)
                if charge is not None:
                    _join(transaction, charge)
            except ApiError:
                if not await self._look_again(seen):
                    raise
                continue
            if isinstance(decision, Leave):
                if not await self._look_again(seen):
                    assert seen.found is not None
                    return Outcome(seen.found.raw)
                continue
            if dry_run:
                return _outcome(seen, decision, transaction, 0)
            transaction.lease = await self._leases.of(resource)
            try:
                answer = await self._etcd.commit(transaction)
            except LeaseLostError:
                self._leases.forget()
                continue
            if isinstance(answer, Committed):
                done = answer.revision
            else:
                done = _made_by_us(seen, transaction, answer) if answer.is_doubtful else 0
            if done:
                if charge is not None:
                    charge.stored(done)
                if resource.group in FOLLOWED:
                    with suppress(Timeout):
                        await self._caches.reached(done)
                return _outcome(seen, decision, transaction, done)
            assert isinstance(answer, Refused)
            self._learn(seen, answer)
            if charge is not None:
                charge.refused(answer.current)
        raise errors.conflict(resource, name, "too many concurrent writes to the object")

    async def add(self, objects: Sequence[tuple[Resource, Json]]) -> bool:
        """Create complete objects atomically; none are created if any of them exists."""
        puts = {
            paths.key(resource, trees.namespace_of(tree), trees.name_of(tree)): value_of(tree)
            for resource, tree in objects
        }
        transaction = Transaction(guards=dict.fromkeys(puts, 0), puts=puts)
        return isinstance(await self._etcd.commit(transaction), Committed)

    async def live(self, resource: Resource, key: str) -> Entry | None:
        """Read an object from the store, bypassing the cache."""
        return self._entry(resource, await self._etcd.get(key))

    def _look(self, resource: Resource, namespace: str, name: str) -> _Seen:
        home_key = paths.key(NAMESPACES, "", namespace) if namespace else ""
        seen = _Seen(resource, namespace, paths.key(resource, namespace, name), home_key)
        seen.found = self._caches.of(resource).get(seen.key)
        if seen.home_key:
            seen.home = self._caches.of(NAMESPACES).get(seen.home_key)
        return seen

    async def _look_again(self, seen: _Seen) -> bool:
        """Re-read from the store, at most once per write; return whether anything changed."""
        if seen.is_live:
            return False
        before = seen.versions()
        has_moved = False
        if _claims_numbers(seen.resource):  # its address or port may have been released
            known = self._caches.revision
            has_moved = await self._caches.fresh() != known
        seen.found = await self.live(seen.resource, seen.key)
        if seen.home_key:
            seen.home = await self.live(NAMESPACES, seen.home_key)
        seen.is_live = True
        return has_moved or seen.versions() != before

    def _learn(self, seen: _Seen, answer: Refused) -> None:
        """Update the observed state from a failed transaction."""
        for key, item in answer.current.items():
            if key == seen.key:
                seen.found = self._entry(seen.resource, item)
            elif key == seen.home_key:
                seen.home = self._entry(NAMESPACES, item)
            elif item is not None:
                seen.taken.add(key)

    def _transaction(self, seen: _Seen, decision: Decision) -> Transaction:
        transaction = Transaction(guards={seen.key: seen.found.revision if seen.found else 0})
        if isinstance(decision, Leave):
            return transaction
        new = decision.tree if isinstance(decision, Store) else None
        if seen.found is None and seen.home_key:
            if seen.home is None or not is_surely_open(seen.home.raw):
                home = seen.home.tree() if seen.home else None
                check_open(seen.resource, trees.name_of(new), seen.namespace, home)
            assert seen.home is not None
            transaction.guards[seen.home_key] = seen.home.revision
        if _claims_numbers(seen.resource):
            old = seen.found.tree() if seen.found else None
            # Allocate on a copy: the result may turn out to be taken, and the decision is reused.
            new = None if new is None else orjson.loads(orjson.dumps(new))
            claims = (self._caches.claims, self._caches.of(IP_ADDRESSES), seen.taken)
            self._allocation.extend(transaction, old, new, seen.resource, *claims)
        if new is None:
            transaction.deletes.append(seen.key)
        else:
            known = decision.value if isinstance(decision, Store) else None
            transaction.puts[seen.key] = value_of(new) if known is None else known
        return transaction

    def _entry(self, resource: Resource, item: KeyValue | None) -> Entry | None:
        """Raises StorageReadError."""
        return None if item is None else self._caches.entry_of(item, resource)


def _join(transaction: Transaction, charge: Charge) -> None:
    """Add the quota updates to the transaction, guarded by their revisions."""
    for key, item in charge.wanted.items():
        transaction.guards[key] = item.revision
        transaction.puts[key] = item.value


def _claims_numbers(resource: Resource) -> bool:
    """Return whether a resource's objects are allocated ClusterIPs or NodePorts."""
    return (resource.group, resource.plural) == ("", "services")


def _made_by_us(seen: _Seen, transaction: Transaction, answer: Refused) -> int:
    """Return the revision at which an earlier attempt created the object; 0 if none did.

    The object may have changed since. Raises Timeout for an update: it is unknown whether the
    earlier attempt committed, and repeating it might apply it twice.
    """
    found = answer.current.get(seen.key)
    if seen.found is not None:
        if found is not None and found.revision == seen.found.revision:
            return 0
        raise Timeout("the store timed out; the change may or may not have been applied")
    if found is None or seen.key not in transaction.puts:
        return 0
    if found.fault or decoding_fault(found.key, found.value, ""):
        return 0
    ours, there = (orjson.loads(raw) for raw in (transaction.puts[seen.key], found.value))
    is_ours = trees.text(ours, "metadata.uid") == trees.text(there, "metadata.uid")
    return found.created if is_ours else 0


def _decided(decide: Decide, found: Entry | None) -> Decision:
    return decide(found.tree() if found else None)


def _outcome(seen: _Seen, decision: Decision, transaction: Transaction, revision: int) -> Outcome:
    """Return the outcome at a revision; 0 is a dry run, which keeps the resourceVersion."""
    if isinstance(decision, Remove):
        return Outcome(orjson.dumps(decision.last), is_removed=True)
    value = transaction.puts[seen.key]
    if revision:
        raw = with_version(value, revision)
    else:
        raw = with_version(value, seen.found.revision) if seen.found else value
    return Outcome(raw, is_new=seen.found is None)
