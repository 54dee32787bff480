"""Commits one write of one object, on the condition that the object has not changed meanwhile.

The caller's decision is first made on the cached object, which is nearly always current, so a write
costs one transaction. If the cache was stale, the transaction fails and returns the current value,
and the decision is made again.

An error or a `Leave` sends no transaction that could reveal a stale cache. So the object is read
from the store before either is reported. Kubernetes: `GuaranteedUpdate`.

The same transaction claims a Service's IPs and node ports, and updates the usage of ResourceQuotas
(the *charge*).

An object's *value* is its bytes in the store, which lack the resourceVersion. Its `raw` bytes, for
clients, include it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import field

import orjson

from pybernetes.machinery import errors
from pybernetes.machinery.errors import AlreadyExists, ApiError, Timeout
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from ..core import trees
from ..core.watching.entry import Entry, value_of, with_version
from ..core.watching.unreadable import decoding_fault
from ..core.writing import stored_json
from ..storage import paths
from ..storage.allocation import IP_ADDRESSES, Allocation
from ..storage.cache import Caches
from ..storage.coordination import Worker
from ..storage.etcd import Committed, Etcd, KeyValue, LeaseLostError, Refused, Transaction
from ..storage.expiry import Leases
from .charge import Charge
from .decision_runner import run_decision
from .namespaces import NAMESPACES, check_open, is_certainly_active

RETRY_TIMEOUT_S = 34.0
"""How long a write is retried on conflicts. Source: requestTimeoutUpperBound."""
_ENDPOINTS = Resource("", "v1", "Endpoints", "endpoints", namespaced=True)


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
Prepare = Callable[[Json | None], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a write."""

    raw: bytes
    """The object's new state, or its last state if it was removed."""
    is_new: bool = False
    is_removed: bool = False


@dataclass(slots=True)
class _ObservedState:
    """The state that a write has observed so far."""

    resource: Resource
    namespace: str
    key: str
    namespace_key: str = ""
    """The key of the object's namespace, if it has one."""
    entry: Entry | None = None
    """The object; None if it does not exist."""
    namespace_entry: Entry | None = None
    """The object's namespace, if it has one."""
    is_from_store: bool = False
    taken_claims: set[str] = field(default_factory=set)
    """The store keys of cluster IPs and node ports that other Services turned out to hold."""

    def tree(self) -> Json | None:
        """Return a fresh copy of the object."""
        return stored_json.parse(self.resource, self.entry) if self.entry else None

    def value_of(self, new: Json) -> bytes:
        """Encode the object's next state for the store."""
        return stored_json.encode(self.resource, new, self.entry)

    def revisions(self) -> tuple[int, int]:
        """Return the revisions of the object and of its namespace; 0 for a missing one."""
        return (
            self.entry.revision if self.entry else 0,
            self.namespace_entry.revision if self.namespace_entry else 0,
        )


class Transactor:
    """Commits decisions about single objects to the store."""

    def __init__(
        self, etcd: Etcd, caches: Caches, allocation: Allocation, leases: Leases, worker: Worker
    ) -> None:
        self._worker = worker
        self._etcd = etcd
        self._leases = leases
        self._caches = caches
        self.allocation = allocation

    async def write(
        self,
        resource: Resource,
        namespace: str,
        name: str,
        decide: Decide,
        *,
        dry_run: bool = False,
        prepare: Prepare | None = None,
        review: Callable[[], Awaitable[None]] | None = None,
        charge: Charge | None = None,
    ) -> Outcome:
        """Decide and commit, retrying until the object is unchanged between the two.

        `decide` gets a private copy of the object with its resourceVersion, or None if it does not
        exist. `prepare` is awaited before each decision with that copy, and `review` after it;
        network calls belong in these two. All three may raise an ApiError for the client. The
        updates in `charge` are committed together with the object.
        """
        state = self._read_cache(resource, namespace, name)
        if dry_run:
            await self._refresh_from_store(state)
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + RETRY_TIMEOUT_S
        while now_s() < deadline_s:
            try:
                decision = await _make_decision(decide, prepare, state)
                if review is not None:
                    await review()
                unchanged_entry = state.entry if isinstance(decision, Leave) else None
                # Even an unchanged object is rewritten if its encryption key is outdated.
                if unchanged_entry is not None and await self._etcd.is_stale(state.key):
                    decision = Store(stored_json.parse(resource, unchanged_entry))
                transaction = self._build_transaction(state, decision, dry_run)
                if charge is not None:
                    _add_charge(transaction, charge)
            except ApiError as error:
                was_cache_stale = await self._refresh_from_store(state)
                if was_cache_stale:
                    continue
                if isinstance(error, AlreadyExists) and state.namespace_key:
                    _check_namespace(state, name)  # as in Kubernetes, this error comes first
                raise
            if isinstance(decision, Leave):
                was_cache_stale = await self._refresh_from_store(state)
                if was_cache_stale:
                    continue
                assert state.entry is not None
                return Outcome(state.entry.raw)
            if dry_run:
                return _outcome(state, decision, transaction, revision=0)
            transaction.lease = await self._leases.of(resource)  # Events expire; others get 0
            try:
                reply = await self._etcd.commit(transaction)
            except LeaseLostError:
                self._leases.forget()  # the next attempt gets a new lease
                continue
            if revision := _committed_revision(state, transaction, reply):
                self._caches.lag.record_write(revision, now_s=now_s())
                if charge is not None:
                    charge.report_commit(revision)
                # If the object configures the API server, wait until all its processes have it.
                await self._worker.committed(resource.group, revision)
                return _outcome(state, decision, transaction, revision)
            assert isinstance(reply, Refused)
            self._observe_refusal(state, reply)
            if charge is not None:
                charge.report_refusal(reply.current)
        raise errors.conflict(resource, name, "too many concurrent writes to the object")

    async def add(self, objects: Sequence[tuple[Resource, Json]]) -> bool:
        """Create complete objects atomically; return False, and create none, if any exists."""
        puts = {
            paths.key(resource, trees.namespace_of(tree), trees.name_of(tree)): value_of(tree)
            for resource, tree in objects
        }
        transaction = Transaction(guards=dict.fromkeys(puts, 0), puts=puts)
        return isinstance(await self._etcd.commit(transaction), Committed)

    def try_allocate(self, resource: Resource, old: Json | None, new: Json, dry_run: bool) -> Json:
        """Like `allocate`, but return `new` itself if a value is not available."""
        try:
            return self.allocate(resource, old, new, dry_run)
        except ApiError:  # the write raises it, once the store has confirmed it
            return new

    def allocate(self, resource: Resource, old: Json | None, new: Json, dry_run: bool) -> Json:
        """Return a copy of a Service with the IPs and ports that its write is going to allocate.

        Nothing is reserved yet. Any other object is returned itself. Raises ApiError if the cache
        says that a value is not available.
        """
        if _needs_allocation(resource):
            new = orjson.loads(orjson.dumps(new))
            self.allocation.allocate(old, new, *self._cached_claims(), dry_run=dry_run)
        return new

    def _cached_claims(self) -> tuple[Container[str], ...]:
        """Return the store keys of the allocated node ports and cluster IPs, as cached."""
        return self._caches.claims, self._caches.of(IP_ADDRESSES)

    async def _read_from_store(self, resource: Resource, key: str) -> Entry | None:
        """Read an object from the store, bypassing the cache."""
        return self._entry_of(resource, await self._etcd.get(key))

    def _read_cache(self, resource: Resource, namespace: str, name: str) -> _ObservedState:
        namespace_key = paths.key(NAMESPACES, "", namespace) if namespace else ""
        state = _ObservedState(
            resource,
            namespace,
            key=paths.key(resource, namespace, name),
            namespace_key=namespace_key,
        )
        state.entry = self._caches.of(resource).get(state.key)
        if state.namespace_key:
            state.namespace_entry = self._caches.of(NAMESPACES).get(state.namespace_key)
        return state

    async def _refresh_from_store(self, state: _ObservedState) -> bool:
        """Re-read from the store, at most once per write; return whether anything changed."""
        if state.is_from_store:
            return False
        old_revisions = state.revisions()
        have_caches_advanced = False
        if _needs_allocation(state.resource):  # a ClusterIP or NodePort may have been released
            old_cache_revision = self._caches.revision
            have_caches_advanced = await self._caches.catch_up() != old_cache_revision
        state.entry = await self._read_from_store(state.resource, state.key)
        if state.namespace_key:
            state.namespace_entry = await self._read_from_store(NAMESPACES, state.namespace_key)
        state.is_from_store = True
        return have_caches_advanced or state.revisions() != old_revisions

    def _observe_refusal(self, state: _ObservedState, refusal: Refused) -> None:
        """Update the observed state from a failed transaction."""
        for key, record in refusal.current.items():
            if key == state.key:
                state.entry = self._entry_of(state.resource, record)
            elif key == state.namespace_key:
                state.namespace_entry = self._entry_of(NAMESPACES, record)
            elif record is not None:
                state.taken_claims.add(key)

    def _build_transaction(
        self, state: _ObservedState, decision: Decision, dry_run: bool
    ) -> Transaction:
        """Build the transaction for a decision, guarded by the revisions that it was based on."""
        transaction = Transaction(guards={state.key: state.entry.revision if state.entry else 0})
        if isinstance(decision, Leave):
            return transaction
        new = decision.tree if isinstance(decision, Store) else None
        is_create = state.entry is None
        if is_create and state.namespace_key:
            # A create is also guarded by its namespace, which must not start terminating meanwhile.
            _check_namespace(state, trees.name_of(new))
            assert state.namespace_entry is not None
            transaction.guards[state.namespace_key] = state.namespace_entry.revision
        if _needs_allocation(state.resource):
            old = state.tree()
            # Allocate on a copy: the result may turn out to be taken, and the decision is reused.
            new = None if new is None else orjson.loads(orjson.dumps(new))
            self.allocation.extend(
                transaction, old, new, *self._cached_claims(), state.taken_claims, dry_run=dry_run
            )
            if new is None:
                self._add_endpoints_deletion(transaction, state.namespace, trees.name_of(old))
        if new is None:
            transaction.deletes.append(state.key)
        else:
            encoded = decision.value if isinstance(decision, Store) else None
            transaction.puts[state.key] = state.value_of(new) if encoded is None else encoded
        return transaction

    def _add_endpoints_deletion(self, transaction: Transaction, namespace: str, name: str) -> None:
        """Delete a Service's Endpoints with it, as Kubernetes does, unless they have finalizers."""
        key = paths.key(_ENDPOINTS, namespace, name)
        endpoints = self._caches.of(_ENDPOINTS).get(key)
        has_finalizers = endpoints and trees.list_at(endpoints.tree(), "metadata.finalizers")
        if not has_finalizers:
            transaction.deletes.append(key)

    def _entry_of(self, resource: Resource, record: KeyValue | None) -> Entry | None:
        """Convert a stored value to a cache entry. Raises StorageReadError."""
        return None if record is None else self._caches.entry_of(record, resource)


def _check_namespace(state: _ObservedState, name: str) -> None:
    """Raise NotFound or Forbidden unless the namespace accepts new objects."""
    entry = state.namespace_entry
    if entry is None or not is_certainly_active(entry.raw):
        check_open(state.resource, name, state.namespace, entry.tree() if entry else None)


def _add_charge(transaction: Transaction, charge: Charge) -> None:
    """Add the quota updates to the transaction, guarded by their revisions."""
    for key, record in charge.updates.items():
        transaction.guards[key] = record.revision
        transaction.puts[key] = record.value


def _needs_allocation(resource: Resource) -> bool:
    """Return whether a resource's objects are allocated ClusterIPs or NodePorts."""
    return (resource.group, resource.plural) == ("", "services")


def _committed_revision(
    state: _ObservedState, transaction: Transaction, reply: Committed | Refused
) -> int:
    """Return the revision at which the transaction committed; 0 if it did not. Raises Timeout.

    The etcd client resends a transaction whose response was lost. A refusal is then doubtful: the
    first attempt may have committed, and so broken the guard of the second.
    """
    if isinstance(reply, Committed):
        return reply.revision
    return _earlier_commit_revision(state, transaction, reply) if reply.is_doubtful else 0


def _earlier_commit_revision(
    state: _ObservedState, transaction: Transaction, refusal: Refused
) -> int:
    """Return the revision at which an earlier attempt created the object; 0 if none did.

    The object may have changed since. Raises Timeout for an update: it is unknown whether the
    earlier attempt committed, and repeating it might apply it twice.
    """
    record = refusal.current.get(state.key)
    if state.entry is not None:
        if record is not None and record.revision == state.entry.revision:
            return 0  # the object is unchanged, so another guard has failed
        raise Timeout("the store timed out; the change may or may not have been applied")
    if record is None or state.key not in transaction.puts:
        return 0
    if record.fault or decoding_fault(record.key, record.value, ""):
        return 0  # the stored object is unreadable, so it is not the one that we sent
    attempted = orjson.loads(transaction.puts[state.key])
    stored = orjson.loads(record.value)
    is_ours = trees.text_at(attempted, "metadata.uid") == trees.text_at(stored, "metadata.uid")
    return record.created if is_ours else 0


async def _make_decision(
    decide: Decide, prepare: Prepare | None, state: _ObservedState
) -> Decision:
    """Await `prepare` and call `decide`, on the same copy of the stored object."""
    prepared_copy = None
    if prepare is not None:
        prepared_copy = state.tree()
        await prepare(prepared_copy)

    def decide_on_copy() -> Decision:
        # `run_decision` may call this again, after an attempt that has modified its copy.
        nonlocal prepared_copy
        old = prepared_copy
        prepared_copy = None
        return decide(state.tree() if old is None else old)

    return await run_decision(decide_on_copy)


def _outcome(
    state: _ObservedState, decision: Decision, transaction: Transaction, revision: int
) -> Outcome:
    """Return the outcome at a revision; 0 is a dry run, which keeps the resourceVersion."""
    if isinstance(decision, Remove):
        value = state.value_of(decision.last)
    else:
        value = transaction.puts[state.key]
    if revision:
        raw = with_version(value, revision)
    else:
        raw = with_version(value, state.entry.revision) if state.entry else value
    return Outcome(raw, is_new=state.entry is None, is_removed=isinstance(decision, Remove))
