"""One etcd watch: ordered changes, progress notifications, and explicit termination.

The watch stays with one member. etcd splits a large response into fragments, even within a
revision; a `Batch` has only whole revisions.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any

import grpc

from pybernetes.machinery.errors import ApiError, Unavailable
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import kv_pb2
from pybernetes.rpc.etcd import rpc_pb2 as pb

from .etcd import CompactedError, Etcd, key_text, prefix_end, translate_error

if TYPE_CHECKING:
    from .encryption.transformer import Transformer

MARKER = "progress"
"""The key under the prefix that is written in place of a progress request to an older etcd.

The resulting event shows how far the watch has come.
"""

ORDERED_PROGRESS_SINCE = ((3, 4, 31), (3, 5, 13), (3, 6, 0))
"""Older etcd versions sent progress notifications ahead of pending events (etcd issue 15220)."""

_REQUIRE_LEADER = (("hasleader", "true"),)
"""Makes a partitioned member close the stream instead of leaving it silent."""


@dataclass(frozen=True, slots=True)
class Change:
    """One key written, or deleted (no value)."""

    key: str
    value: bytes | None
    revision: int
    fault: str = ""
    """The decryption error, if any; `value` then holds the ciphertext."""


@dataclass(frozen=True, slots=True)
class Batch:
    """Changes in revision order; a batch without changes is a progress notification."""

    changes: list[Change]
    revision: int
    """The revision up to which all changes have been delivered."""


class EtcdWatch:
    """A stream of all changes under a prefix, from a start revision."""

    def __init__(self, etcd: Etcd, prefix: str, start_revision: int) -> None:
        self._etcd = etcd
        self._prefix = prefix
        self._start_revision = start_revision
        self._member = etcd.member
        self._call: Any = None
        self._has_ordered_progress = False
        self._is_abandoned = False
        self._is_closed = False
        self._wants_progress = asyncio.Event()

    async def batches(self) -> AsyncGenerator[Batch]:
        """Yield batches forever. Raises CompactedError, or Unavailable: then reopen the watch."""
        state = self._etcd.watch_state
        try:
            async with aclosing(self._receive_batches()) as batches:
                async for batch in batches:
                    state.record_data()
                    yield batch
        except ApiError as error:
            state.record_end(error.message)
            raise
        except CompactedError:
            state.record_end("the caches are being reloaded, after a compaction")
            raise

    async def _receive_batches(self) -> AsyncGenerator[Batch]:
        unfinished: list[Change] = []  # changes of a revision that the next fragment may continue
        delivered_revision = self._start_revision - 1
        try:
            self._has_ordered_progress = has_ordered_progress(await self._member.version())
            self._call = self._member.watch.Watch(self._requests(), metadata=_REQUIRE_LEADER)
            while True:
                response = await self._call.read()
                if response is grpc.aio.EOF:
                    raise Unavailable("the store ended the watch")
                if response.canceled:
                    raise _cancel_error(response)
                if response.created:
                    self._etcd.watch_state.record_open()
                    continue
                batch, unfinished = _assemble_batch(response, unfinished)
                if unfinished and not batch.changes:
                    continue
                _check_order(batch, delivered_revision)
                delivered_revision = max(delivered_revision, batch.revision)
                if self._etcd.encryption is not None:
                    batch = await _decrypt(batch, self._etcd.encryption)
                yield batch
        except grpc.aio.AioRpcError as error:
            self._etcd.fail_over_from(self._member)
            raise translate_error(error) from None
        except asyncio.CancelledError:
            # `abandon` cancels the gRPC call, which raises the same error as cancelling this task.
            if not self._is_abandoned or _is_task_cancelled():
                raise
            raise Unavailable("the watch of the store timed out") from None
        finally:
            self._is_closed = True
            self._wants_progress.set()  # lets `_requests` return
            if self._call is not None:
                self._call.cancel()

    async def _requests(self) -> AsyncGenerator[pb.WatchRequest]:
        """Yield the stream's requests, of which the first must create the watch.

        If a progress request came first, etcd would answer with its newest revision, and the caches
        would skip all changes up to it. So this one generator sends all requests: grpc.aio does not
        keep the order of two tasks' writes.
        """
        create = pb.WatchCreateRequest(
            key=self._prefix.encode(),
            range_end=prefix_end(self._prefix).encode(),
            start_revision=self._start_revision,
            progress_notify=True,
            fragment=True,
        )
        yield pb.WatchRequest(create_request=create)
        while True:
            await self._wants_progress.wait()
            self._wants_progress.clear()
            if self._is_closed:
                return
            yield pb.WatchRequest(progress_request=pb.WatchProgressRequest())

    @property
    def has_member_failed(self) -> bool:
        """Whether the client has failed over from this watch's member."""
        return self._member is not self._etcd.member

    async def request_progress(self) -> None:
        """Request a progress notification."""
        if self._call is None:
            return
        if not self._has_ordered_progress:
            with suppress(ApiError):  # `batches` will notice the failure
                await self._etcd.touch(self._prefix + MARKER)
            return
        self._wants_progress.set()

    def abandon(self) -> None:
        """Close the stream and fail over, for a member that is connected but silent."""
        self._is_abandoned = True
        self._etcd.fail_over_from(self._member)
        if self._call is not None:
            self._call.cancel()


def _check_order(batch: Batch, delivered_revision: int) -> None:
    """Raise Unavailable if a batch goes back, so that the watch is reopened where it was.

    A lagging etcd member moves a watch back when it installs a snapshot (etcd issue 20221).
    """
    if batch.changes and batch.changes[0].revision <= delivered_revision:
        raise Unavailable(
            f"the store sent revision {batch.changes[0].revision} after {delivered_revision}"
        )


async def _decrypt(batch: Batch, encryption: "Transformer") -> Batch:
    """Return a batch with its values decrypted."""
    changes = []
    for change in batch.changes:
        if change.value is None:
            encryption.forget(change.key)
            changes.append(change)
        else:
            value, fault = await encryption.open(change.key, change.value)
            changes.append(Change(change.key, value, change.revision, fault))
    return Batch(changes, batch.revision)


def _is_task_cancelled() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def has_ordered_progress(version: tuple[int, ...]) -> bool:
    """Return whether an etcd version sends progress only after all earlier events."""
    for first_fixed in ORDERED_PROGRESS_SINCE:
        if first_fixed[:2] == version[:2]:  # the same minor release
            return version >= first_fixed
    return version >= ORDERED_PROGRESS_SINCE[-1]


def _cancel_error(response: Any) -> Exception:
    if response.compact_revision:
        return CompactedError(int(response.compact_revision))
    return Unavailable(f"the store ended the watch: {response.cancel_reason or 'no reason given'}")


def _assemble_batch(response: Any, unfinished: list[Change]) -> tuple[Batch, list[Change]]:
    """Return the complete revisions so far, and the changes that wait for the next fragment."""
    changes = unfinished + [
        Change(
            key_text(event.kv.key),
            None if event.type == kv_pb2.Event.DELETE else event.kv.value,
            int(event.kv.mod_revision),
        )
        for event in response.events
    ]
    unfinished = []
    if response.fragment and changes:  # the next fragment may continue the last revision
        last_revision = changes[-1].revision
        unfinished = [change for change in changes if change.revision == last_revision]
        del changes[-len(unfinished) :]
    # A response with events may lag behind the header's revision: more of them may follow.
    revision = changes[-1].revision if changes else int(response.header.revision)
    return Batch(changes, revision), unfinished
