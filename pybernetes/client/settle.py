"""`settle`: waits until no component of a cluster has pending work.

    async with components(apiserver, {"scheduler": "127.0.0.1:10259", …}, tls) as cluster:
        await client.create(Deployment, web, "default")
        await cluster.settle()
        # its pods run, and the EndpointSlices of its Service are complete

There is no sleeping and no polling: components respond when they are idle. In each round, the API
server sends its newest revision to all watches, and then each component is awaited until it has
seen that revision and is idle. One component's writes may create work for another that has already
responded. So the cluster is settled when no component has written anything between its responses in
two consecutive rounds: all of them were idle at the moment between the rounds.

Heartbeats never stop. Lease renewals of nodes and leaders count neither as writes nor as pending
work, and cause no work elsewhere, so they do not delay settling.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import field
from typing import Any

import grpc

from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.progress import v1_pb2 as pb
from pybernetes.rpc.progress import v1_pb2_grpc as pb_grpc

from .objects import ObjectsClient

TIMEOUT_S = 60.0

ANSWER_S = 2.0
"""The extra time beyond the timeout that a component gets to report its pending work."""


class NotSettledError(TimeoutError):
    """Work is still pending; `left` lists it by component."""

    def __init__(self, timeout_s: float, left: Mapping[str, tuple[str, ...]]) -> None:
        lines = [f"\n  {name}: {text}" for name, texts in left.items() for text in texts]
        super().__init__(f"the cluster is not settled after {timeout_s:g} s{''.join(lines)}")
        self.left = left


@dataclass(frozen=True, slots=True)
class Round:
    """The components' responses in one round."""

    writes: Mapping[str, int] = field(default_factory=dict)
    """The number of writes of each component so far; 0 for one that does not respond."""
    left: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The work that components still had pending at the timeout."""

    def busy_since(self, before: Round) -> dict[str, tuple[str, ...]]:
        """Return why each busy component is busy; an empty result means that all have settled.

        If any component has reported pending work, that is the result. Otherwise a component is
        busy if it has written something since the round `before`.
        """
        if self.left:
            return dict(self.left)
        return {
            name: ("keeps writing",)
            for name, writes in self.writes.items()
            if before.writes.get(name) != writes
        }


class Components:
    """The components of one cluster, which `settle` waits for. Create it with `components`."""

    def __init__(
        self, apiserver: grpc.aio.Channel, channels: Mapping[str, grpc.aio.Channel]
    ) -> None:
        self.absent: Callable[[], Collection[str]] = tuple
        """Returns the components that are not waited for, because they cannot work at present."""
        self._client = ObjectsClient(apiserver, field_manager="settle")
        self._stubs: dict[str, Any] = {
            name: pb_grpc.ProgressStub(channel) for name, channel in channels.items()
        }
        self._last_round = Round()

    async def settle(self, timeout_s: float = TIMEOUT_S, *, ignore_blocked: bool = False) -> None:
        """Wait until no work is pending: no key is queued, being processed or awaiting a retry.

        Every write before the call has then been handled: runnable pods are running, and deleted
        pods are gone. An unschedulable pod, or one that waits for its readiness probe, is not
        pending work. With `ignore_blocked`, neither is a pod that cannot start or is in back-off,
        nor a write that keeps failing. Raises NotSettledError, which lists each component's pending
        work, and Unavailable when the API server does not respond.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while True:
            before = self._last_round
            self._last_round = await self._run_round(deadline_s, ignore_blocked)
            busy = self._last_round.busy_since(before)
            if not busy:
                return
            if self._last_round.left or loop.time() >= deadline_s:
                raise NotSettledError(timeout_s, busy)

    async def _run_round(self, deadline_s: float, ignore_blocked: bool) -> Round:
        revision = int(await self._client.request_progress())
        absent = self.absent()
        async with asyncio.TaskGroup() as tasks:
            waits = {
                name: tasks.create_task(
                    _wait_until_idle(stub, revision, deadline_s, ignore_blocked)
                )
                for name, stub in self._stubs.items()
                if name not in absent
            }
        replies = {name: wait_task.result() for name, wait_task in waits.items()}
        return Round(
            writes={name: reply.writes for name, reply in replies.items()},
            left={name: tuple(reply.left) for name, reply in replies.items() if reply.left},
        )


async def _wait_until_idle(
    stub: Any, revision: int, deadline_s: float, ignore_blocked: bool
) -> pb.WaitReply:
    """Wait for one component to be idle, retrying while it restarts."""
    loop = asyncio.get_running_loop()
    while True:
        remaining_s = max(0.0, deadline_s - loop.time())
        request = pb.WaitRequest(
            resource_version=revision,
            timeout_ms=round(remaining_s * 1000),
            ignore_blocked=ignore_blocked,
        )
        try:
            reply: pb.WaitReply = await stub.Wait(
                request, timeout=remaining_s + ANSWER_S, wait_for_ready=True
            )
            return reply
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE or loop.time() >= deadline_s:
                return pb.WaitReply(left=[f"does not respond: {error.details()}"])


@asynccontextmanager
async def components(
    apiserver: str, addresses: Mapping[str, str], tls: TlsFiles | None
) -> AsyncIterator[Components]:
    """Yield the components of a cluster, and close the connections on exit.

    `apiserver` is the API server's gRPC address. `addresses` are those of the scheduler, the
    controller, the proxy and the node agents, keyed by the names to use in errors. `tls` is a
    certificate that they trust.
    """
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(dial(apiserver, tls))
        channels = {
            name: await stack.enter_async_context(dial(address, tls))
            for name, address in addresses.items()
        }
        yield Components(server, channels)
