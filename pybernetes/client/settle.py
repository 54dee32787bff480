"""`settle`: waits until no component of a cluster has pending work.

    async with components(apiserver, {"scheduler": "127.0.0.1:10259", …}, tls) as cluster:
        await client.create(Deployment, web, "default")
        await cluster.settle()
        # its pods run, and the EndpointSlices of its Service are complete

Nothing sleeps, and nothing is asked again and again: components answer when they are done. A round
has the API server tell all watches its newest revision, then waits until each component has seen it
and is idle. What one component does may give work to another that has answered already. So the
cluster is settled when no component has written anything from its answer in one round to its answer
in the next: then all of them were idle at the moment between the two.

Heartbeats go on for ever. Nodes and leaders renew their Leases, which counts neither as a write nor
as work left, and whoever looks at a Lease finds nothing to do; so they hold up nobody.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import field
from typing import Any

import grpc

from pybernetes.component.rpc_channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.dataclass import dataclass
from pybernetes.rpc.progress import v1_pb2 as pb
from pybernetes.rpc.progress import v1_pb2_grpc as pb_grpc

from .objects import ObjectsClient

TIMEOUT_S = 60.0

ANSWER_S = 2.0
"""So much longer than asked a component may take to say what is left."""


class NotSettledError(TimeoutError):
    """Something is still left to do; `left` names it, by component."""

    def __init__(self, timeout_s: float, left: Mapping[str, tuple[str, ...]]) -> None:
        lines = [f"\n  {name}: {text}" for name, texts in left.items() for text in texts]
        super().__init__(f"the cluster is not settled after {timeout_s:g} s{''.join(lines)}")
        self.left = left


@dataclass(frozen=True, slots=True)
class Round:
    """What the components answered in one round."""

    writes: Mapping[str, int] = field(default_factory=dict)
    """How often each has written so far; without those that could not be asked."""
    left: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """What some of them had still to do when their time was over."""

    def busy_since(self, before: "Round") -> dict[str, tuple[str, ...]]:
        """Return who has something left to do, and what; else who wrote since the round before."""
        return dict(self.left) or {
            name: ("keeps writing",)
            for name, writes in self.writes.items()
            if before.writes.get(name) != writes
        }


class Components:
    """The components of one cluster whose work is waited for."""

    def __init__(
        self, apiserver: grpc.aio.Channel, channels: Mapping[str, grpc.aio.Channel]
    ) -> None:
        self._client = ObjectsClient(apiserver, field_manager="settle")
        self._stubs: dict[str, Any] = {
            name: pb_grpc.ProgressStub(found) for name, found in channels.items()
        }
        self._last = Round()

    async def settle(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until nothing is left to do: no key in a queue, with a worker, or to be tried again.

        What was written before the call has been dealt with then: pods that can run do, or are gone
        if they were deleted. A pod that no node can take, and one that waits for its readiness
        probe, have nothing left to do. Raises NotSettledError, which says who is busy with what,
        and Unavailable when the API server does not answer.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while True:
            before, self._last = self._last, await self._round(deadline_s)
            busy = self._last.busy_since(before)
            if not busy:
                return
            if self._last.left or loop.time() >= deadline_s:
                raise NotSettledError(timeout_s, busy)

    async def _round(self, deadline_s: float) -> Round:
        revision = int(await self._client.request_progress())
        async with asyncio.TaskGroup() as tasks:
            answers = {
                name: tasks.create_task(_wait(stub, revision, deadline_s))
                for name, stub in self._stubs.items()
            }
        replies = {name: answer.result() for name, answer in answers.items()}
        return Round(
            {name: reply.writes for name, reply in replies.items()},
            {name: tuple(reply.left) for name, reply in replies.items() if reply.left},
        )


async def _wait(stub: Any, revision: int, deadline_s: float) -> pb.WaitReply:
    """Wait for one component, also while it is started anew."""
    loop = asyncio.get_running_loop()
    while True:
        left_s = max(0.0, deadline_s - loop.time())
        request = pb.WaitRequest(resource_version=revision, timeout_ms=round(left_s * 1000))
        try:
            reply: pb.WaitReply = await stub.Wait(
                request, timeout=left_s + ANSWER_S, wait_for_ready=True
            )
            return reply
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE or loop.time() >= deadline_s:
                return pb.WaitReply(left=[f"does not respond: {error.details()}"])


@asynccontextmanager
async def components(
    apiserver: str, addresses: Mapping[str, str], tls: TlsFiles | None
) -> AsyncIterator[Components]:
    """Yield the components of a cluster, their connections open until the end.

    `apiserver` is where the API server speaks gRPC; `addresses` where the scheduler, the
    controller, the proxy and the node agents do, by names of which errors tell. `tls` is a
    certificate that they trust.
    """
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(dial(apiserver, tls))
        channels = {
            name: await stack.enter_async_context(dial(address, tls))
            for name, address in addresses.items()
        }
        yield Components(server, channels)
