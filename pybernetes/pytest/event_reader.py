"""Reads a cluster's events of `contracts/forgiven.py`, for pytest's terminal summary.

A namespace's events are read just before it is deleted, and the rest just before the cluster
stops. Reading them never fails a test.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress

import grpc

from pybernetes.api.core_v1 import Event
from pybernetes.client.events import PROGRESS_PREFIX
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts import forgiven
from pybernetes.rpc.progress.v1_pb2 import WaitRequest
from pybernetes.rpc.progress.v1_pb2_grpc import ProgressStub

from .access import Access
from .summary import Summary

PROXY_WAIT_MS = 1_000
"""How long to wait for an event that the proxy has yet to send. It delays a first one briefly."""
PROXY_RESPONSE_S = 1.0
TIMEOUT_S = 5.0
"""The timeout of one read. A test may have left the API server paused."""


def current_test() -> str:
    """Return the ID of the test that is running, or being set up or torn down."""
    test, _, _phase = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")
    return test


class EventReader:
    """Adds the events of one cluster to a summary, each once."""

    def __init__(
        self,
        summary: Summary,
        spec: ClusterSpec | None,
        access: Callable[[], Awaitable[Access]],
        connections: AsyncExitStack,
    ) -> None:
        self._summary = summary
        self._spec = spec
        self._access = access
        self._connections = connections
        self._proxy: grpc.aio.Channel | None = None
        self._first_test = current_test()
        self._reported_uids: set[str] = set()
        self._inherited_counts: dict[str, int] = {}
        """The count of each event that came with a snapshot, by its UID."""

    async def ignore_existing(self) -> None:
        """Report none of the events that a restored cluster begins with, unless one recurs."""
        events = await self._list_events("", self._first_test)
        self._inherited_counts = {event.metadata.uid: event.count for event in events}

    async def read_cluster(self) -> None:
        """Report the events of all namespaces. The cluster must belong to this session."""
        await self.read_namespace("", self._first_test)

    async def read_namespace(self, namespace: str, first_test: str) -> None:
        """Report the events of a namespace that has been in use since `first_test`."""
        is_shared = first_test != current_test()
        heading = f"{first_test} or a later test" if is_shared else first_test
        events = [
            event
            for event in await self._list_events(namespace, heading)
            if event.metadata.uid not in self._reported_uids
            and self._inherited_counts.get(event.metadata.uid) != event.count
        ]
        self._reported_uids.update(event.metadata.uid for event in events)
        if events:
            from pybernetes.diagnosis.core.forgiven_events import newest_messages  # slow to import

            self._summary.add(heading, newest_messages(events))

    async def _list_events(self, namespace: str, heading: str) -> list[Event]:
        """Return the events of a namespace. After an error, add a note and return none."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self._wait_for_proxy()
                client = (await self._access()).client
                warnings = await client.list(Event, namespace, field_selector="type=Warning")
        except Exception as error:  # a test may break its cluster in any way
            reason = str(error) or "the API server does not respond"
            self._summary.add_notes([f"{heading}: cannot read the events: {reason}"])
            return []
        return [event for event in warnings.items if event.reason in forgiven.REASONS]

    async def _wait_for_proxy(self) -> None:
        """Let the proxy send the event about a test's last connection, which may be queued."""
        spec = self._spec
        if spec is None or "proxy" not in spec.ports:
            return
        if self._proxy is None:
            dialing = dial(f"{LOOPBACK}:{spec.ports['proxy']}", TlsFiles.of_admin(spec.pki))
            self._proxy = await self._connections.enter_async_context(dialing)
        proxy = ProgressStub(self._proxy)
        with suppress(grpc.aio.AioRpcError):  # the test has killed or paused the proxy
            progress = await proxy.Wait(WaitRequest(timeout_ms=0), timeout=PROXY_RESPONSE_S)
            # Other pending work, such as the proxy's next sync, must not slow down each test.
            if any(work.startswith(PROGRESS_PREFIX) for work in progress.left):
                request = WaitRequest(timeout_ms=PROXY_WAIT_MS, ignore_blocked=True)
                await proxy.Wait(request, timeout=PROXY_WAIT_MS / 1000 + PROXY_RESPONSE_S)
