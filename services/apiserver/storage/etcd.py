"""The etcd client of the registry: ranges, guarded transactions and compaction.

Needs only the etcd v3 API, so that real etcd can be the backend. Reads are retried until their
deadline, on another member when one fails. So are guarded transactions: if an attempt committed but
its response was lost, the retry fails on its own guard, and the stored values show whether the
write was ours.
"""

import asyncio
import math
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import field
from typing import TYPE_CHECKING, Any

import grpc

from pybernetes.component.rpc.transports import Pair
from pybernetes.component.stale_watches import Watches, WatchState
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.errors import (
    NO_QUORUM,
    ApiError,
    Internal,
    RequestEntityTooLarge,
    Unavailable,
)
from pybernetes.primitives.backoff import delay_s
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from . import etcd_txn, paths
from .etcd_member import ATTEMPT_TIMEOUT_S, Member
from .etcd_timings import Timings, operation_of

if TYPE_CHECKING:
    from .encryption.transformer import Transformer

CALL_TIMEOUT_S = 10.0
"""A call's deadline over all its attempts; longer than a leader election."""

RANGE_TIMEOUT_S = 5.0
"""One attempt's deadline for a range read, which may be slow."""

PAGE_KEYS_MAX = 500
PAGE_BYTES = 4 << 20
"""Target page size of a scan; the key limit is estimated from the previous page."""

PAGE_KEYS_SAFE = 32
"""A page of this many keys fits in one message even at the store's limit of 1.5 MiB a value."""

RETRY_INITIAL_S = 0.02
RETRY_MAX_S = 0.5


_DISK_FULL_TEXT = "no space left on device"

_TRANSIENT_CODES = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.UNKNOWN,
        grpc.StatusCode.ABORTED,
    }
)


class CompactedError(Exception):
    """The requested revision has been compacted."""

    def __init__(self, revision: int) -> None:
        super().__init__(f"compacted up to revision {revision}")
        self.revision = revision


class ResponseTooLarge(Unavailable):
    """The store's response exceeds the gRPC message limit."""


class LeaseLostError(Exception):
    """The lease does not exist in the store."""


@dataclass(frozen=True, slots=True)
class KeyValue:
    """A key and its stored value."""

    key: str
    value: bytes
    revision: int
    """The mod revision."""
    created: int = 0
    """The create revision."""
    fault: str = ""
    """The decryption error, if any; `value` then holds the ciphertext."""


@dataclass(frozen=True, slots=True)
class Page:
    """A range of keys, as of one revision."""

    items: list[KeyValue]
    revision: int
    has_more: bool
    count: int
    """The number of keys in the whole range, regardless of the limit."""


@dataclass(slots=True)
class Transaction:
    """Writes that are applied atomically, and only if every guard holds."""

    guards: dict[str, int] = field(default_factory=dict)
    """The expected mod revision by key; 0 means that the key must not exist."""
    puts: dict[str, bytes] = field(default_factory=dict)
    deletes: list[str] = field(default_factory=list)
    lease: int = 0
    """The lease attached to the puts; 0 for none."""


@dataclass(frozen=True, slots=True)
class Committed:
    """The transaction was committed at this revision."""

    revision: int


@dataclass(frozen=True, slots=True)
class Refused:
    """A guard failed. Holds the current value of each guarded key."""

    current: Mapping[str, KeyValue | None]
    is_doubtful: bool = False
    """An earlier attempt's response was lost: it may have committed and been overwritten."""


class Etcd:
    """The etcd client, with failover between members."""

    def __init__(
        self,
        servers: Sequence[str],
        tls: TlsFiles | None,
        *,
        pair: Pair | None = None,
        rng: random.Random | None = None,
        timings: Timings | None = None,
        encryption: "Transformer | None" = None,
    ) -> None:
        """`pair` is the gRPC implementation to use."""
        self.timings = timings or Timings()
        self.encryption = encryption
        self._members = [Member(address, tls, pair) for address in servers]
        self.member_count = len(servers)
        self.watch_state = WatchState("the store", silent_max_s=math.inf)
        """The state of the watch that feeds the caches. The store leaves an idle one silent."""
        self.watches = Watches()
        self.has_quorum = True
        """Whether the store has quorum.

        The module `quorum` sets this. While it is False, calls fail at once, except for probes and
        for retries of transactions that may already have committed.
        """
        self._member_index = 0
        self._rng = rng or random.Random()

    async def close(self) -> None:
        """Close every channel."""
        if self.encryption is not None:
            await self.encryption.close()
        for member in self._members:
            await member.close()

    @property
    def member(self) -> Member:
        """The member that currently receives requests."""
        return self._members[self._member_index]

    def fail_over_from(self, member: Member) -> None:
        """Fail over to the next member, if `member` is still the current one."""
        if member is self.member:
            self._member_index = (self._member_index + 1) % len(self._members)

    def check_quorum(self) -> None:
        """Raise Unavailable while the store has no quorum."""
        if not self.has_quorum:
            raise not_attempted(NO_QUORUM)

    async def problems(self) -> list[str]:
        """Probe each member; return its error message, or "" if it is healthy."""
        async with asyncio.TaskGroup() as tasks:
            probes = [tasks.create_task(member.problem()) for member in self._members]
        return [task.result() for task in probes]

    async def get(self, key: str) -> KeyValue | None:
        """Return a key's current value, with a linearizable read."""
        request = pb.RangeRequest(key=key.encode()).SerializeToString()
        reply = await self._call(lambda member: member.get, request, metric_labels=("get", key))
        records = await self._decrypted_records(reply.kvs)
        return records[0] if records else None

    async def range(self, start: str, end: str, *, limit: int = 0, revision: int = 0) -> Page:
        """Return the keys with start <= key < end, as of a revision (0: the newest).

        Raises CompactedError if the revision is compacted.
        """
        start_key = start.encode(errors="surrogateescape")
        request = pb.RangeRequest(
            key=start_key, range_end=end.encode(), limit=limit, revision=revision
        )
        reply = await self._call(
            lambda member: member.kv.Range,
            request,
            metric_labels=("list", start),
            attempt_timeout_s=RANGE_TIMEOUT_S,
        )
        items = await self._decrypted_records(reply.kvs)
        return Page(items, revision or reply.header.revision, reply.more, reply.count)

    async def scan(self, start: str, end: str, revision: int) -> AsyncGenerator[Page]:
        """Yield a range as of a revision, in pages that always fit into a gRPC message.

        Raises CompactedError if the revision is compacted.
        """
        limit = PAGE_KEYS_SAFE
        while True:
            try:
                page = await self.range(start, end, limit=limit, revision=revision)
            except ResponseTooLarge:
                if limit == 1:
                    raise
                limit = min(limit // 2, PAGE_KEYS_SAFE)
                continue
            yield page
            if not page.has_more:
                return
            start = page.items[-1].key + "\0"  # the smallest key after the last one
            received_bytes = sum([len(item.value) for item in page.items]) + 1  # never 0
            keys_that_fit = len(page.items) * PAGE_BYTES // received_bytes
            limit = max(1, min(PAGE_KEYS_MAX, keys_that_fit))

    async def current_revision(self, *, is_probe: bool = False) -> int:
        """Return a revision at least as new as every write acknowledged before the call."""
        request = pb.RangeRequest(key=paths.ROOT.encode(), count_only=True).SerializeToString()
        reply = await self._call(
            lambda member: member.get, request, metric_labels=("revision", ""), is_probe=is_probe
        )
        return int(reply.header.revision)

    async def touch(self, key: str, value: bytes = b"", lease: int = 0) -> None:
        """Write a non-object key unconditionally. Raises LeaseLostError."""
        request = pb.PutRequest(key=key.encode(), value=value, lease=lease)
        await self._call(lambda member: member.kv.Put, request, metric_labels=("update", key))

    async def commit(self, transaction: Transaction) -> Committed | Refused:
        """Commit a transaction if its guards hold; otherwise return the current values.

        Every transaction needs a guard, which makes retries safe. Raises LeaseLostError if its
        lease has expired.
        """
        assert transaction.guards
        puts = transaction.puts
        if self.encryption is not None:
            puts = await self.encryption.seal(puts)
        request = etcd_txn.encode(transaction.guards, puts, transaction.deletes, transaction.lease)
        was_retried = False

        def note_retry() -> None:
            nonlocal was_retried
            was_retried = True

        metric_labels = operation_of(transaction.guards, transaction.puts)
        reply = await self._call(
            lambda member: member.txn, request, metric_labels, on_retry=note_retry
        )
        if reply.succeeded:
            return Committed(int(reply.header.revision))
        current: dict[str, KeyValue | None] = {}
        # If a guard fails, the encoded transaction reads each guarded key instead, in order.
        for key, response in zip(transaction.guards, reply.responses, strict=True):
            records = await self._decrypted_records(response.response_range.kvs)
            current[key] = records[0] if records else None
        if was_retried and (revision := _own_commit_revision(transaction, current)):
            return Committed(revision)
        return Refused(current, is_doubtful=was_retried)

    async def is_stale(self, key: str) -> bool:
        """Return whether an unchanged object must be rewritten with the current encryption key."""
        return self.encryption is not None and await self.encryption.is_stale(key)

    async def _decrypted_records(self, kvs: Sequence[Any]) -> list[KeyValue]:
        if self.encryption is None:
            return [_key_value(kv, kv.value) for kv in kvs]
        records = []
        for kv in kvs:
            value, fault = await self.encryption.open(key_text(kv.key), kv.value)
            records.append(_key_value(kv, value, fault))
        return records

    async def grant(self, ttl_s: int) -> int:
        """Grant a lease with a TTL. A retry after a lost response grants a second one."""
        request = pb.LeaseGrantRequest(TTL=ttl_s)
        reply = await self._call(
            lambda member: member.lease.LeaseGrant, request, metric_labels=("leaseGrant", "")
        )
        return int(reply.ID)

    async def keep_alive(self, lease: int) -> bool:
        """Renew a lease; return False if it has expired."""
        request = pb.LeaseKeepAliveRequest(ID=lease)
        return await self._call(
            lambda member: member.keep_alive, request, metric_labels=("leaseRenew", "")
        )

    async def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes its keys. Raises LeaseLostError."""
        request = pb.LeaseRevokeRequest(ID=lease)
        await self._call(
            lambda member: member.lease.LeaseRevoke, request, metric_labels=("leaseRevoke", "")
        )

    async def compact(self, revision: int) -> None:
        """Compact the history before a revision; a no-op if it is already compacted."""
        request = pb.CompactionRequest(revision=revision)
        try:
            await self._call(
                lambda member: member.kv.Compact, request, metric_labels=("compact", "")
            )
        except CompactedError:
            return

    async def disarm_no_space(self) -> bool:
        """Clear the store's NOSPACE alarms; return whether there were any.

        The store raises the alarm again at the next write if it is still over its quota.
        """

        async def alarm(request: pb.AlarmRequest) -> Any:
            return await self._call(
                lambda member: member.maintenance.Alarm, request, metric_labels=("alarm", "")
            )

        response = await alarm(pb.AlarmRequest(action=pb.AlarmRequest.GET))
        member_ids = [raised.memberID for raised in response.alarms if raised.alarm == pb.NOSPACE]
        for member_id in member_ids:
            await alarm(
                pb.AlarmRequest(
                    action=pb.AlarmRequest.DEACTIVATE, memberID=member_id, alarm=pb.NOSPACE
                )
            )
        return bool(member_ids)

    async def _call[R](
        self,
        method: Callable[[Member], Callable[..., Awaitable[R]]],
        request: Any,
        metric_labels: tuple[str, str],
        *,
        attempt_timeout_s: float = ATTEMPT_TIMEOUT_S,
        on_retry: Callable[[], None] | None = None,
        is_probe: bool = False,
    ) -> R:
        """Call the store, and retry transient failures on the next member.

        `method` picks the gRPC method from the current member. `metric_labels` are the operation
        and a key. Only transactions pass `on_retry`. With `is_probe`, the call is sent even while
        the store is thought to have no quorum.
        """
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        deadline_s = started_s + CALL_TIMEOUT_S
        is_transaction = on_retry is not None
        attempt = 0
        while True:
            may_have_committed = is_transaction and attempt > 0
            if not (is_probe or may_have_committed):
                self.check_quorum()
            member = self.member
            try:
                reply = await method(member)(request, timeout=attempt_timeout_s)
                self.timings.observe(*metric_labels, loop.time() - started_s)
                return reply
            except grpc.aio.AioRpcError as error:
                if error.code() not in _TRANSIENT_CODES:
                    if _DISK_FULL_TEXT in (error.details() or ""):
                        # The next member may have free space for later calls.
                        self.fail_over_from(member)
                    raise translate_error(error) from None
                self.fail_over_from(member)
                wait_s = delay_s(
                    attempt, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S, rng=self._rng
                )
                if loop.time() + wait_s >= deadline_s:
                    raise translate_error(error) from None
            attempt += 1
            if on_retry is not None:
                on_retry()
            await asyncio.sleep(wait_s)


def translate_error(
    error: grpc.aio.AioRpcError,
) -> ApiError | CompactedError | LeaseLostError:
    """Translate a gRPC error from the store into the exception for our callers."""
    text = error.details() or error.code().name
    if error.code() == grpc.StatusCode.OUT_OF_RANGE and "compacted" in text:
        return CompactedError(0)  # the store's error does not name the revision
    if error.code() == grpc.StatusCode.NOT_FOUND and "lease not found" in text:
        return LeaseLostError(text)
    if "request is too large" in text:
        return RequestEntityTooLarge(f"the object is larger than the store accepts: {text}")
    if error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED:
        error_class = ResponseTooLarge if "larger than max" in text else Unavailable
        return error_class(f"the store refused: {text}")
    if error.code() in _TRANSIENT_CODES:
        return Unavailable(f"the store cannot be reached: {text}")
    return Internal(f"the store refused: {text}")


def not_attempted(message: str) -> Unavailable:
    """Return the error for a request that was not attempted; clients obey its Retry-After."""
    return Unavailable(message, details={"retryAfterSeconds": 1})


@contextmanager
def partly_done() -> Iterator[None]:
    """Wrap the steps after a request's first commit, to reword their NO_QUORUM error.

    That error tells clients that nothing was changed, which is no longer true.
    """
    try:
        yield
    except Unavailable as error:
        if error.message != NO_QUORUM:
            raise
        raise Unavailable("the store lost its quorum; the request may be partly done") from None


def prefix_end(prefix: str) -> str:
    """Return the key just after every key that begins with `prefix`."""
    return prefix[:-1] + chr(ord(prefix[-1]) + 1)


def key_text(key: bytes) -> str:
    """Decode a key; bytes that are not UTF-8 round-trip through surrogate escapes."""
    return key.decode(errors="surrogateescape")


def _key_value(kv: Any, value: bytes, fault: str = "") -> KeyValue:
    return KeyValue(key_text(kv.key), value, kv.mod_revision, kv.create_revision, fault)


def _own_commit_revision(transaction: Transaction, current: Mapping[str, KeyValue | None]) -> int:
    """Return the revision at which an earlier attempt committed; 0 if none did.

    Our values are unique: each contains a UID that we generated, or derives from the exact revision
    in the guard.
    """
    revision = 0
    for key, value in transaction.puts.items():
        record = current.get(key)
        if key in transaction.guards:
            if record is None or record.value != value:
                return 0
            revision = record.revision
    if not transaction.puts:
        deleted = [key for key in transaction.deletes if key in transaction.guards]
        if deleted and all(current[key] is None for key in deleted):
            # The revision of a deletion cannot be read back, so the newest guard stands in for it.
            return max(transaction.guards.values())
    return revision
