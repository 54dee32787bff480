"""The watch clients of the robustness test.

A `Watcher` keeps one watch open all the time. `run_short_watches` opens brief, random ones. Both
append a `WatchLog` for each watch to the `History`, which is checked afterwards.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

import grpc

from pybernetes.rpc.etcd import rpc_pb2 as pb

from .history import History, WatchLog
from .traffic import KEYS, LEASED_PREFIX, REGISTER_KEYS, Client
from .watches import Record

IDLE_S = 2.5
"""A full-range watch that receives nothing for this long under load is reopened."""

AFTER_ERROR_S = 0.05
PROGRESS_SHARE = 0.05
"""The share of responses after which the watcher requests a progress notification."""

CANCEL_SHARE = 0.02
"""The chance that a response makes `run_short_watches` cancel one of its watches."""
ALL_WATCHES = -1
"""The watch ID of a progress notification for all watches of a stream."""

Filter = pb.WatchCreateRequest.FilterType
EVERYTHING = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=1)
"""A watch of all keys, from the first revision on."""


class Watcher:
    """Watches a key range, resuming on a new stream after each failure."""

    def __init__(self, client: Client, history: History, record: Record | None = None) -> None:
        """`record`, if given, also gets every response, and collects the events by revision."""
        self._client = client
        self._history = history
        self._record = record
        self.next_revision = 0
        """The first revision that has not been received."""

    async def follow(self, request: pb.WatchCreateRequest, *, bookmarks: bool) -> None:
        """Watch until cancelled, resuming from the next revision after a stream fails.

        With `bookmarks`, progress notifications also advance that revision.
        """
        self.next_revision = request.start_revision
        while True:
            resumed = pb.WatchCreateRequest()
            resumed.CopyFrom(request)
            resumed.start_revision = self.next_revision
            log = WatchLog(
                client=self._client.name,
                member=self._client.endpoint.name,
                request=resumed,
                opened_s=time.monotonic(),
            )
            self._history.watches.append(log)
            try:
                await self._stream(log, bookmarks=bookmarks)
            except grpc.aio.AioRpcError as error:
                log.error = f"{error.code().name}: {error.details()}"
            except (TimeoutError, asyncio.InvalidStateError) as error:
                log.error = repr(error)
            await asyncio.sleep(AFTER_ERROR_S)
            self._client.switch_member()

    async def _stream(self, log: WatchLog, *, bookmarks: bool) -> None:
        """Record the responses of one watch stream until it ends."""
        stream = self._client.endpoint.watch.Watch()
        try:
            async with asyncio.timeout(IDLE_S):
                await stream.write(pb.WatchRequest(create_request=log.request))
            while True:
                async with asyncio.timeout(IDLE_S):
                    response = await stream.read()
                if not isinstance(response, pb.WatchResponse):
                    log.error = "the stream ended"
                    return
                at_s = time.monotonic()
                log.responses.append((at_s, response))
                if self._record is not None:
                    self._record.add(at_s, response, str(log))
                if response.canceled:
                    self.next_revision = max(self.next_revision, response.compact_revision)
                    return
                self._advance(response, bookmarks=bookmarks)
                if self._client.rng.random() < PROGRESS_SHARE:
                    progress = pb.WatchProgressRequest()
                    await stream.write(pb.WatchRequest(progress_request=progress))
        finally:
            stream.cancel()

    def _advance(self, response: pb.WatchResponse, *, bookmarks: bool) -> None:
        if response.events:
            self.next_revision = response.events[-1].kv.mod_revision + 1
        elif response.created:
            # A watch from revision 0 means "from now", and the header says when that is.
            self.next_revision = self.next_revision or response.header.revision + 1
        elif bookmarks:
            self.next_revision = max(self.next_revision, response.header.revision + 1)


async def run_short_watches(
    client: Client, history: History, complete_to: Callable[[], int]
) -> None:
    """Repeatedly run a few short-lived watches on one stream, until cancelled.

    `complete_to` returns the revision up to which all events are recorded; most watches start near
    it.
    """
    rng = client.rng
    while True:
        requests = [_random_watch(client, complete_to()) for _ in range(rng.choice((1, 1, 2, 4)))]
        try:
            async with asyncio.timeout(rng.uniform(0.5, 4)):
                await _watch_together(client, history, requests)
        except TimeoutError, grpc.aio.AioRpcError, asyncio.InvalidStateError:
            await asyncio.sleep(AFTER_ERROR_S)
            client.switch_member()


def _random_watch(client: Client, complete_to: int) -> pb.WatchCreateRequest:
    """Return a random watch request: a key or a range, from now or from a past revision."""
    rng = client.rng
    request = pb.WatchCreateRequest(prev_kv=rng.random() < 0.5)
    request.progress_notify = rng.random() < 0.5
    draw = rng.random()
    if draw < 0.4:
        request.key = rng.choice((*KEYS, *REGISTER_KEYS))
    elif draw < 0.7:
        request.key = b"key/"
        request.range_end = b"key0"
    else:
        request.key = LEASED_PREFIX
        request.range_end = LEASED_PREFIX[:-1] + b"0"  # "0" follows "/", so this ends the prefix
    if rng.random() < 0.3:
        request.filters.append(rng.choice((Filter.NOPUT, Filter.NODELETE)))
    if rng.random() < 0.7:
        request.start_revision = max(1, complete_to + rng.randint(-60, 5))
    return request


async def _watch_together(
    client: Client, history: History, requests: Sequence[pb.WatchCreateRequest]
) -> None:
    """Open watches on one stream and record their responses, occasionally cancelling one."""
    rng = client.rng
    endpoint = client.endpoint
    watches: dict[int, WatchLog] = {}
    stream = endpoint.watch.Watch()
    try:
        for watch_id, request in enumerate(requests, 1):
            request.watch_id = watch_id
            watches[watch_id] = WatchLog(
                client=client.name, member=endpoint.name, request=request, opened_s=time.monotonic()
            )
            history.watches.append(watches[watch_id])
            await stream.write(pb.WatchRequest(create_request=request))
        while watches:
            response = await stream.read()
            if not isinstance(response, pb.WatchResponse):
                return
            at_s = time.monotonic()
            for watch_id, log in watches.items():
                # A watch without any response has not been confirmed by the server yet.
                is_for_all = response.watch_id == ALL_WATCHES and log.responses
                if response.watch_id == watch_id or is_for_all:
                    log.responses.append((at_s, response))
            if response.canceled:
                watches.pop(response.watch_id, None)
            elif rng.random() < PROGRESS_SHARE:
                progress = pb.WatchProgressRequest()
                await stream.write(pb.WatchRequest(progress_request=progress))
            elif watches and rng.random() < CANCEL_SHARE:
                watch_id = rng.choice(list(watches))
                # This marks the end of the watch for the check, which ignores what follows.
                watches[watch_id].responses.append((at_s, pb.WatchResponse(canceled=True)))
                del watches[watch_id]
                cancel = pb.WatchCancelRequest(watch_id=watch_id)
                await stream.write(pb.WatchRequest(cancel_request=cancel))
    finally:
        stream.cancel()
