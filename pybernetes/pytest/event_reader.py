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
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts import forgiven
from pybernetes.machinery.errors import ApiError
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

    async def read_cluster(self) -> None:
        """Report the events of all namespaces. The cluster must belong to this session."""
        await self.read_namespace("", self._first_test)

    async def read_namespace(self, namespace: str, first_test: str) -> None:
        """Report the events of a namespace that has been in use since `first_test`."""
        is_shared = first_test != current_test()
        heading = f"{first_test} or a later test" if is_shared else first_test
        try:
            async with asyncio.timeout(TIMEOUT_S):
                events = await self._list_new_events(namespace)
        except (ApiError, TimeoutError) as error:
            reason = str(error) or "the API server does not respond"
            self._summary.add_notes([f"{heading}: cannot read the events: {reason}"])
            return
        if events:
            from pybernetes.diagnosis.core.forgiven_events import newest_messages  # slow to import

            self._summary.add(heading, newest_messages(events))

    async def _list_new_events(self, namespace: str) -> list[Event]:
        await self._wait_for_proxy()
        client = (await self._access()).client
        warnings = await client.list(Event, namespace, field_selector="type=Warning")
        events = [
            event
            for event in warnings.items
            if event.reason in forgiven.REASONS and event.metadata.uid not in self._reported_uids
        ]
        self._reported_uids.update(event.metadata.uid for event in events)
        return events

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
            # Other pending work, such as a strict proxy's next sync, must not slow down each test.
            if any("events" in work for work in progress.left):
                request = WaitRequest(timeout_ms=PROXY_WAIT_MS, ignore_blocked=True)
                await proxy.Wait(request, timeout=PROXY_WAIT_MS / 1000 + PROXY_RESPONSE_S)
