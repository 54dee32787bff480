"""Simulated clients that put, read, compare-and-swap, delete and lease, and check the results.

Revisions give a total order, so checking linearizability needs no search: a response is correct if
its revision is at least the highest one that any client knew before the request, and its content
matches the state at that revision.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from dataclasses import field
from typing import Any

from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.store.core.command import (
    Command,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    LeaseGrant,
    LeaseRenew,
    Put,
    Range,
    Txn,
)
from pybernetes.services.store.core.errors import (
    Compacted,
    LeaseExists,
    LeaseNotFound,
    NoLeader,
    NotForLearners,
    TimedOut,
    TooManyRequests,
)
from pybernetes.services.store.core.key_value import KeyValue
from pybernetes.services.store.core.mvcc import ALL_FROM
from pybernetes.services.store.core.state import DeleteResult, RangeResult, TxnResult

from .member import Incarnation
from .world import Lost, Unreachable, World

KEYS = 5
THINK_S = 0.06
"""The mean pause between one client's requests."""

LEASED_SHARE = 0.8
"""The fraction of its TTL for which a lease is guaranteed to exist, given clock skew."""

REFUSED = (Unreachable, NoLeader, NotForLearners, TooManyRequests)
UNKNOWN = (Lost, TimedOut)


@dataclass(slots=True)
class Traffic:
    """State shared by all clients, and request counts by outcome."""

    world: World
    revision: int = 0
    """The highest revision returned to any client."""

    refused: list[bytes] = field(default_factory=list)
    """The values of rejected writes, which must never be stored."""

    last_failure: str = ""
    written: int = 0
    read: int = 0
    failed: int = 0
    unknown: int = 0

    def check_refused(self) -> None:
        """Check at the end of a run that no rejected write took effect."""
        for value in self.refused:
            if value in self.world.truth.revision_of:
                self.world.truth.fail(f"{value!r} was refused, and was put all the same")


class Client:
    """A client that sends random requests and checks each response."""

    def __init__(self, traffic: Traffic, name: str, rng: random.Random) -> None:
        self._traffic = traffic
        self._world = traffic.world
        self._truth = traffic.world.truth
        self._name = name
        self._rng = rng
        self._number = 0
        self._lease = 0

    async def run(self) -> None:
        """Send random requests until cancelled."""
        actions: dict[Callable[[], Coroutine[Any, Any, None]], float] = {
            self._put: 5,
            self._get: 4,
            self._get_stale: 1,
            self._get_all: 1,
            self._get_old: 0.5,
            self._swap: 2,
            self._delete: 1,
            self._renew: 2,
            self._put_leased: 1,
            self._compact: 0.15,
        }
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / THINK_S))
            (action,) = self._rng.choices(list(actions), list(actions.values()))
            sent_s = self._world.loop.now_s()
            try:
                await action()
            except (*REFUSED, *UNKNOWN) as error:
                self._traffic.failed += isinstance(error, REFUSED)
                self._traffic.unknown += isinstance(error, UNKNOWN)
                description = f"{self._name} {action.__name__} since {sent_s:.3f}: {error!r}"
                self._traffic.last_failure = description

    # Key-value operations.

    async def _put(self, lease: int = 0) -> None:
        value = self._value()
        _, revision = await self._write(Put(self._key(), value, lease), value)
        if self._truth.revision_of.get(value) != revision:
            self._truth.fail(f"I1: {self._name} put {value!r} at {revision}, which is not so")

    async def _swap(self) -> None:
        key = self._key()
        value = self._value()
        before = self._traffic.revision
        range_result, revision = await self._read(Range(key))
        self._check_read(range_result, revision, before, key)
        mod_revision = range_result.kvs[0].mod_revision if range_result.kvs else 0
        condition = Compare(CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision)
        result, revision = await self._write(
            Txn((condition,), (Put(key, value),), (Range(key),)), value
        )
        assert isinstance(result, TxnResult)
        previous = self._truth.at(key, revision - result.succeeded)
        if result.succeeded != ((previous.mod_revision if previous else 0) == mod_revision):
            self._truth.fail(f"I1: {self._name} compared {key!r} wrongly at {revision}")

    async def _delete(self) -> None:
        key = self._key()
        result, revision = await self._write(DeleteRange(key))
        assert isinstance(result, DeleteResult)
        if result.deleted and self._truth.at(key, revision) is not None:
            self._truth.fail(f"I1: {self._name} deleted {key!r} at {revision}, which is not so")

    async def _get(self) -> None:
        key = self._key()
        before = self._traffic.revision
        result, revision = await self._read(Range(key))
        self._check_read(result, revision, before, key)

    async def _get_stale(self) -> None:
        """A serializable read may be stale, but must match some revision."""
        key = self._key()
        result, revision = await self._read(Range(key), is_serializable=True)
        self._check_read(result, revision, 0, key)

    async def _get_all(self) -> None:
        before = self._traffic.revision
        result, revision = await self._read(Range(b"\0", ALL_FROM))
        self._check_read(result, revision, before, b"\0", ALL_FROM)

    async def _get_old(self) -> None:
        key = self._key()
        old_revision = self._rng.randint(1, max(1, self._traffic.revision))
        try:
            result, _ = await self._read(Range(key, revision=old_revision))
        except Compacted:
            if old_revision >= self._truth.state.mvcc.compact_revision:
                self._truth.fail(f"revision {old_revision} is reported as compacted")
            return
        self._check_read(result, old_revision, 0, key)

    async def _compact(self) -> None:
        revision = self._traffic.revision - self._rng.randint(0, 60)
        try:
            await self._write(Compact(max(1, revision)))
        except Compacted:
            return

    # Leases.

    async def _renew(self) -> None:
        """Renew the current lease, or occasionally abandon it and grant a new one."""
        if not self._lease or self._rng.random() < 0.1:
            self._lease = self._rng.getrandbits(40)
            await self._lease_write(LeaseGrant(self._lease, self._rng.randint(2, 5)))
        else:
            await self._lease_write(LeaseRenew(self._lease))

    async def _lease_write(self, command: LeaseGrant | LeaseRenew) -> None:
        sent_s = self._world.loop.now_s()
        try:
            await self._write(command)
        except LeaseExists:
            return  # an earlier grant with an unknown outcome succeeded
        except LeaseNotFound:
            self._lease = 0
            return
        if command.id in self._truth.state.leases:
            ttl_s = self._truth.state.leases.get(command.id).ttl_s
            self._truth.leased_until_s[command.id] = sent_s + ttl_s * LEASED_SHARE

    async def _put_leased(self) -> None:
        try:
            await self._put(self._lease)
        except LeaseNotFound:
            self._lease = 0

    # Request helpers and checks.

    def _key(self) -> bytes:
        return b"key-%d" % self._rng.randrange(KEYS)

    def _value(self) -> bytes:
        self._number += 1
        padding = b"." * self._rng.choice((0, 0, 10, 300))
        return b"%s-%d%s" % (self._name.encode(), self._number, padding)

    def _member(self) -> str:
        return self._rng.choice(self._world.voters())

    async def _write(self, command: Command, value: bytes | None = None) -> tuple[Any, int]:
        before = self._traffic.revision
        member = self._member()
        try:
            result, revision = await self._world.call(
                member, lambda life: life.store.write(command)
            )
        except REFUSED:
            if value is not None:
                self._traffic.refused.append(value)
            raise
        self._traffic.written += 1
        self._observe_revision(revision, before)
        return result, revision

    async def _read(
        self, request: Range, *, is_serializable: bool = False
    ) -> tuple[RangeResult, int]:
        def read(life: Incarnation) -> Coroutine[Any, Any, tuple[RangeResult, int]]:
            return life.store.range(request, is_serializable=is_serializable)

        before = 0 if is_serializable else self._traffic.revision
        result, revision = await self._world.call(self._member(), read)
        self._traffic.read += 1
        if not is_serializable:
            self._observe_revision(revision, before)
        return result, revision

    def _observe_revision(self, revision: int, before: int) -> None:
        if revision < before:
            self._truth.fail(f"I1: {self._name} received revision {revision} after {before}")
        self._traffic.revision = max(self._traffic.revision, revision)

    def _check_read(
        self, result: RangeResult, revision: int, before: int, key: bytes, end: bytes = b""
    ) -> None:
        if revision < before:
            self._truth.fail(f"I1: {self._name} reads revision {revision} after {before}")
        mvcc = self._truth.state.mvcc
        if revision > mvcc.revision:
            self._truth.fail(f"{self._name} reads revision {revision}, which did not happen")
        if _wires(result.kvs) != _wires(list(mvcc.live_records(key, end, revision))):
            self._truth.fail(f"I1: {self._name} reads {key!r} wrongly at revision {revision}")


def _wires(records: list[KeyValue]) -> list[bytes]:
    return [record.wire for record in records]
