"""The audit webhook backend: sends events in batches, without blocking requests.

Source: Kubernetes staging/src/k8s.io/apiserver/plugin/pkg/audit/{webhook,buffered}.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import Final

from pybernetes.component.remote import Remote, RemoteError
from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json

TIMEOUT_S: Final = 30.0
TRIES: Final = 4
BACKOFF_FACTOR: Final = 1.5

log = get_logger("audit")


class Webhook:
    """Buffers events until they are sent; new events are dropped when the buffer is full."""

    def __init__(
        self,
        remote: Remote,
        url: str,
        *,
        buffer_max: int,
        batch_max: int,
        wait_s: float,
        backoff_s: float,
    ) -> None:
        self._remote = remote
        self._url = url
        self._buffer_max = buffer_max
        self._batch_max = batch_max
        self._batch_wait_s = wait_s
        self._backoff_s = backoff_s
        self._buffer: deque[Json] = deque()
        self._has_full_batch = asyncio.Event()

    def write(self, events: Sequence[Json]) -> None:
        """Buffer events. Those that do not fit are dropped, with an error logged."""
        lost = 0
        for event in events:
            if len(self._buffer) < self._buffer_max:
                self._buffer.append(event)
            else:
                lost += 1
        if lost:
            log.error("audit events lost", events=lost, why="audit buffer queue blocked")
        if len(self._buffer) >= self._batch_max:
            self._has_full_batch.set()

    async def wait_written(self) -> None:
        """Return at once: no request waits for the webhook."""

    async def run(self) -> None:
        """Send a batch when it is full or the maximum wait has passed, until cancelled."""
        while True:
            try:
                async with asyncio.timeout(self._batch_wait_s):
                    await self._has_full_batch.wait()
            except TimeoutError:
                pass  # send the partial batch
            self._has_full_batch.clear()
            await self._send_all()

    async def close(self) -> None:
        """Flush the remaining events and close the connections."""
        await self._send_all()
        await self._remote.close()

    async def _send_all(self) -> None:
        while self._buffer:
            count = min(self._batch_max, len(self._buffer))
            await self._send_batch([self._buffer.popleft() for _ in range(count)])

    async def _send_batch(self, events: list[Json]) -> None:
        body = {
            "kind": "EventList",
            "apiVersion": "audit.k8s.io/v1",
            "metadata": {},
            "items": [
                {key: value for key, value in event.items() if key not in ("kind", "apiVersion")}
                for event in events
            ],
        }
        backoff_s = self._backoff_s
        for retries_left in reversed(range(TRIES)):
            try:
                await self._remote.post(self._url, body)
                return
            except RemoteError as error:
                is_permanent = 400 <= error.status < 500 and error.status != 429
                if is_permanent or not retries_left:
                    log.error("audit events lost", events=len(events), why=str(error))
                    return
            await asyncio.sleep(backoff_s)
            backoff_s *= BACKOFF_FACTOR
