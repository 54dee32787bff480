"""Waiters for a lock or a leader election: keys `<name>/<lease>`, of which the oldest wins.

Each waiter watches for the deletion of its predecessor's key, by its owner or by lease expiry,
which avoids a thundering herd. Source: etcd, client/v3/concurrency.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from copy import copy

from pybernetes.logs import get_logger
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import kv_pb2
from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..core.check import check
from ..core.command import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    LeaseGrant,
    Operation,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from ..core.errors import StoreError
from ..core.key_value import KeyValue
from ..core.state import RangeResult, TxnResult
from .store import Store
from .watching import Hub

LEASE_S = 60
"""Lease TTL for a client that provides no lease, as in etcd."""

log = get_logger("candidates")


@dataclass(frozen=True, slots=True)
class Candidate:
    """A waiter for, or the holder of, a lock or election."""

    name: bytes
    lease: int
    key: bytes
    created: int
    """The key's create revision, which distinguishes it from a later key of the same name."""
    revision: int
    """The store's revision when the candidate was enqueued."""
    value: bytes
    is_first: bool
    """Whether its key was the oldest when it was enqueued, so that it need not wait."""


class Candidates:
    """The lock and election waiters served by this member."""

    def __init__(self, store: Store, hub: Hub, rng: random.Random) -> None:
        self._store = store
        self._hub = hub
        self._rng = rng
        self._pending_deletes: dict[Compare, Candidates] = {}
        """The deletions that `run` has to make, each keyed by its condition on the key.

        `with_store` makes a shallow copy of this object for each caller, and all copies share this
        dictionary. A value is the copy that asked for the deletion, so that the key is deleted with
        that caller's permissions.
        """
        self._delete_scheduled = asyncio.Event()

    async def run(self) -> None:
        """Delete the keys of cancelled waiters, until cancelled."""
        while True:
            await self._delete_scheduled.wait()
            self._delete_scheduled.clear()
            while self._pending_deletes:
                condition = next(iter(self._pending_deletes))
                try:
                    candidates = self._pending_deletes[condition]
                    await candidates._write_txn(
                        condition, then=(DeleteRange(condition.key),), otherwise=()
                    )
                except StoreError as error:
                    log.warning(
                        "cannot delete the lock or election key; it expires with its lease",
                        key=condition.key,
                        reason=str(error),
                    )
                del self._pending_deletes[condition]

    def with_store(self, store: Store) -> Candidates:
        """Return a copy that uses `store`, the authorized view of one caller."""
        candidates = copy(self)
        candidates._store = store
        return candidates

    async def enter(self, name: bytes, lease: int, value: bytes) -> Candidate:
        """Enqueue a candidate, unless its lease is already queued. With lease 0, one is granted."""
        if not lease:
            lease = self._rng.getrandbits(63) or 1
            await self._store.write(LeaseGrant(lease, LEASE_S))
        key = name + b"/%x" % lease
        revision_before = self._store.machine.state.mvcc.revision
        try:
            result, revision = await self._write_txn(
                _if_absent(key),
                then=(Put(key, value, lease), _range_of_oldest(name)),
                otherwise=(Range(key), _range_of_oldest(name)),
            )
        except asyncio.CancelledError:
            # The write may still commit. Delete the key then, but not one that existed before.
            self._schedule_delete(_if_created_at(key, revision_before, CompareResult.GREATER))
            raise
        own_response, oldest = result.responses
        assert isinstance(oldest, RangeResult)
        # The first response is that of the Put, or of the Range if the key existed already.
        existing = own_response.kvs[0] if isinstance(own_response, RangeResult) else None
        created = existing.create_revision if existing else revision
        return Candidate(
            name,
            lease,
            key,
            created=created,
            revision=revision,
            value=existing.value if existing else value,
            is_first=oldest.kvs[0].create_revision == created,
        )

    async def wait_until_first(self, candidate: Candidate) -> int | None:
        """Wait until all earlier candidates are deleted, and return the store's revision.

        The result is None if this candidate was deleted too. If the wait is cancelled or fails,
        the candidate's key is deleted in the background.
        """
        try:
            return await self._wait_for_predecessors(candidate)
        except asyncio.CancelledError, StoreError:
            self._schedule_delete(_if_created_at(candidate.key, candidate.created))
            raise

    async def _wait_for_predecessors(self, candidate: Candidate) -> int | None:
        predecessor_range = _range_of_predecessor(candidate)
        while True:
            page, revision = await self._store.range(predecessor_range, is_serializable=False)
            if not page.kvs:
                break
            async with watch(self._hub, page.kvs[0].key, revision + 1) as next_response:
                await _wait_for_delete(next_response)
        page, revision = await self._store.range(Range(candidate.key), is_serializable=False)
        is_still_candidate = page.kvs and page.kvs[0].create_revision == candidate.created
        return revision if is_still_candidate else None

    async def first(self, name: bytes) -> tuple[KeyValue | None, int]:
        """Return the current holder's key-value and the store's revision."""
        page, revision = await self._store.range(_range_of_oldest(name), is_serializable=False)
        return (page.kvs[0] if page.kvs else None), revision

    async def change(self, key: bytes, created: int, value: bytes, lease: int) -> int | None:
        """Update a candidate's value; return the revision, or None if the candidate is gone."""
        result, revision = await self._write_txn(
            _if_created_at(key, created), then=(Put(key, value, lease),), otherwise=()
        )
        return revision if result.succeeded else None

    async def leave(self, key: bytes, created: int) -> int:
        """Delete a candidate if it still exists; return the store's revision."""
        _, revision = await self._write_txn(
            _if_created_at(key, created), then=(DeleteRange(key),), otherwise=()
        )
        return revision

    def _schedule_delete(self, condition: Compare) -> None:
        self._pending_deletes[condition] = self
        self._delete_scheduled.set()

    async def _write_txn(
        self, compare: Compare, then: tuple[Operation, ...], otherwise: tuple[Operation, ...]
    ) -> tuple[TxnResult, int]:
        txn = Txn((compare,), then, otherwise)
        check(txn)
        result, revision = await self._store.write(txn)
        assert isinstance(result, TxnResult)
        return result, revision


def candidate_key_range(name: bytes) -> tuple[bytes, bytes]:
    """Return the key range that holds the candidates for a name."""
    return name + b"/", name + b"0"  # "0" is the byte after "/"


def _if_created_at(
    key: bytes, revision: int, result: CompareResult = CompareResult.EQUAL
) -> Compare:
    """Return the condition that a key was created at `revision`, or with GREATER, after it."""
    return Compare(result, CompareTarget.CREATE, key, revision)


def _if_absent(key: bytes) -> Compare:
    return _if_created_at(key, 0)  # etcd gives a missing key the create revision 0


def _range_of_oldest(name: bytes) -> Range:
    key, end = candidate_key_range(name)
    return Range(key, end, limit=1, sort_order=SortOrder.ASCEND, sort_target=SortTarget.CREATE)


def _range_of_predecessor(candidate: Candidate) -> Range:
    key, end = candidate_key_range(candidate.name)
    return Range(
        key,
        end,
        limit=1,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.CREATE,
        max_create_revision=candidate.created - 1,
    )


NextResponse = Callable[[], Awaitable[pb.WatchResponse | None]]


@asynccontextmanager
async def watch(
    hub: Hub, key: bytes, revision: int, end: bytes = b""
) -> AsyncIterator[NextResponse]:
    """Open an internal watch and yield a function that awaits the next response.

    That function returns None if the required history was compacted; the caller must read again.
    """
    # Declining to send at once makes every response wait for `stream.next`.
    stream = hub.open(send_now=lambda message: False)

    async def next_response() -> pb.WatchResponse | None:
        response = pb.WatchResponse.FromString(await stream.next())
        return None if response.canceled else response

    try:
        stream.create(pb.WatchCreateRequest(key=key, range_end=end, start_revision=revision))
        yield next_response
    finally:
        hub.close(stream)


async def _wait_for_delete(next_response: NextResponse) -> None:
    while response := await next_response():
        if any(event.type == kv_pb2.Event.DELETE for event in response.events):
            return
