"""Detects container changes from the runtime's events, or by polling if it sends none."""

import asyncio
from collections.abc import Callable

import grpc

from pybernetes.logs import get_logger
from pybernetes.rpc.cri import v1_pb2 as pb

from ...config import Config
from ..protocol import OnChange
from .client import CriClient, RpcError
from .messages import POD, labels_of

POLL_INTERVAL_S = 0.5
"""Poll interval for runtimes that send no container events."""

log = get_logger("cri-runtime")

_Snapshot = set[tuple[str, str, int]]
"""The (ID, pod UID, CRI state) of every sandbox and container."""


class Changes:
    """Reports changes to the pods of one node."""

    def __init__(
        self, config: Config, client: CriClient, on_change: OnChange, fault: Callable[[str], None]
    ) -> None:
        """`on_change` receives the UID of each changed pod, which the label POD holds.

        `fault` receives the error message while the runtime is down, and "" once it is back.
        """
        self._node_labels = labels_of(config)
        self._client = client
        self._on_change = on_change
        self._set_fault = fault

    async def follow(self) -> None:
        """Report changes until cancelled, surviving runtime restarts.

        Whenever the event stream ends, a poll finds what was missed. A runtime without events
        refuses the stream at once, so this loop then only polls.
        """
        before = await self._poll(set())
        is_interrupted = False
        while True:
            try:
                async for event in self._client.stub.GetContainerEvents(pb.GetEventsRequest()):
                    is_interrupted = False
                    labels = dict(event.pod_sandbox_status.labels)
                    is_on_this_node = self._node_labels.items() <= labels.items()
                    if is_on_this_node:
                        self._on_change(labels[POD])
            except RpcError as error:
                is_supported = error.code() is not grpc.StatusCode.UNIMPLEMENTED
                if is_supported and not is_interrupted:  # once per outage
                    log.warning("CRI event stream interrupted", why=error.details())
                is_interrupted = is_supported
            await asyncio.sleep(POLL_INTERVAL_S)
            before = await self._poll(before)

    async def _poll(self, before: _Snapshot) -> _Snapshot:
        """Report the pods that differ from `before`; return the new snapshot, empty on failure."""
        try:
            sandboxes = await self._client.sandboxes()
            containers = await self._client.containers()
        except RpcError as error:
            self._set_fault(f"container runtime is down: {error.details()}")
            return set()
        self._set_fault("")
        states = {(sandbox.id, sandbox.labels[POD], int(sandbox.state)) for sandbox in sandboxes}
        states |= {
            (container.id, container.labels[POD], int(container.state)) for container in containers
        }
        for uid in {uid for _, uid, _ in before ^ states}:
            self._on_change(uid)
        return states
