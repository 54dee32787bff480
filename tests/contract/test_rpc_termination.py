"""Calls that end early: by deadline, cancellation, server shutdown or connection loss."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from tests.support.grpc_pairs import SERVICE, Pairing

Code = grpc.StatusCode

WAIT_S = 10.0
"""Timeout for events that are expected promptly."""


class BlockingHandlers:
    """Handlers that block until released, and record how they ended."""

    def __init__(self) -> None:
        self.started = asyncio.Event()
        self.release = asyncio.Event()
        self.ended = asyncio.Event()
        self.outcomes: list[str] = []

    async def _hold(self) -> None:
        self.started.set()
        try:
            await self.release.wait()
            self.outcomes.append("finished")
        except asyncio.CancelledError:
            self.outcomes.append("cancelled")
            raise
        finally:
            self.ended.set()

    async def unary(self, request: bytes, context: Any) -> bytes:
        await self._hold()
        return b"done"

    async def responses(self, request: bytes, context: Any) -> AsyncIterator[bytes]:
        yield b"first"
        await self._hold()
        yield b"last"

    async def requests(self, requests: Any, context: Any) -> bytes:
        async for _ in requests:
            break
        await self._hold()
        return b"done"

    async def both(self, requests: Any, context: Any) -> AsyncIterator[bytes]:
        async for request in requests:
            yield request
            break
        await self._hold()
        yield b"last"

    @property
    def handlers(self) -> dict[str, Any]:
        return {
            "Unary": grpc.unary_unary_rpc_method_handler(self.unary),
            "Responses": grpc.unary_stream_rpc_method_handler(self.responses),
            "Requests": grpc.stream_unary_rpc_method_handler(self.requests),
            "Both": grpc.stream_stream_rpc_method_handler(self.both),
        }

    async def wait_started(self) -> None:
        async with asyncio.timeout(WAIT_S):
            await self.started.wait()

    async def wait_ended(self) -> list[str]:
        async with asyncio.timeout(WAIT_S):
            await self.ended.wait()
        return self.outcomes


KINDS = ("Unary", "Responses", "Requests", "Both")


async def endless(requests: list[bytes]) -> AsyncIterator[bytes]:
    for request in requests:
        yield request
    await asyncio.get_running_loop().create_future()


def call(channel: Any, kind: str, **options: Any) -> Any:
    """Start a call of the given kind; request streams are never half-closed."""
    path = f"/{SERVICE}/{kind}"
    if kind == "Unary":
        return channel.unary_unary(path)(b"a", **options)
    if kind == "Responses":
        return channel.unary_stream(path)(b"a", **options)
    if kind == "Requests":
        return channel.stream_unary(path)(endless([b"a"]), **options)
    return channel.stream_stream(path)(endless([b"a"]), **options)


async def collect_responses(rpc: Any) -> list[bytes]:
    """Return all responses, or raise the call's error."""
    if hasattr(rpc, "__await__"):
        return [await rpc]
    return [response async for response in rpc]


@pytest.mark.core
@pytest.mark.parametrize("kind", KINDS)
async def test_deadline_ends_the_call_on_both_sides(pairing: Pairing, kind: str) -> None:
    blocking = BlockingHandlers()
    async with pairing.connected(blocking.handlers) as channel:
        await channel.channel_ready()  # the handler must start before the deadline
        rpc = call(channel, kind, timeout=1.5)
        await blocking.wait_started()
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await collect_responses(rpc)
        assert failed.value.code() is Code.DEADLINE_EXCEEDED
        assert "Deadline Exceeded" in str(failed.value.details())
        assert await rpc.code() is Code.DEADLINE_EXCEEDED
        assert not rpc.cancelled()
        assert await blocking.wait_ended() == ["cancelled"]


@pytest.mark.sampled
async def test_handler_sees_the_remaining_time(pairing: Pairing) -> None:
    async def look(request: bytes, context: Any) -> bytes:
        remaining_s = context.time_remaining()
        return b"none" if remaining_s is None or remaining_s > 1e6 else b"%d" % round(remaining_s)

    handlers = {"Look": grpc.unary_unary_rpc_method_handler(look)}
    async with pairing.connected(handlers) as channel:
        method = channel.unary_unary(f"/{SERVICE}/Look")
        assert await method(b"", timeout=50) == b"50"
        assert await method(b"") == b"none"


async def test_expired_deadline_fails_the_call_immediately(pairing: Pairing) -> None:
    blocking = BlockingHandlers()
    async with pairing.connected(blocking.handlers) as channel:
        for timeout_s in (0, -1):
            with pytest.raises(grpc.aio.AioRpcError) as failed:
                await call(channel, "Unary", timeout=timeout_s)
            assert failed.value.code() is Code.DEADLINE_EXCEEDED
        await channel.channel_ready()  # asyncio leaks a connection accepted during loop shutdown


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
async def test_client_cancellation_cancels_the_handler(pairing: Pairing, kind: str) -> None:
    blocking = BlockingHandlers()
    async with pairing.connected(blocking.handlers) as channel:
        rpc = call(channel, kind, timeout=50)
        await blocking.wait_started()
        assert rpc.cancel()
        assert not rpc.cancel()
        with pytest.raises(asyncio.CancelledError):
            await collect_responses(rpc)
        assert rpc.cancelled()
        assert await rpc.code() is Code.CANCELLED
        assert await blocking.wait_ended() == ["cancelled"]


@pytest.mark.parametrize("kind", ["Unary", "Requests"])
async def test_cancelling_the_awaiting_task_cancels_the_handler(
    pairing: Pairing, kind: str
) -> None:
    blocking = BlockingHandlers()
    async with pairing.connected(blocking.handlers) as channel:
        waiter = asyncio.ensure_future(collect_responses(call(channel, kind, timeout=50)))
        await blocking.wait_started()
        waiter.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiter
        assert await blocking.wait_ended() == ["cancelled"]


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
async def test_graceful_stop_lets_calls_finish(pairing: Pairing, kind: str) -> None:
    blocking = BlockingHandlers()
    async with (
        pairing.serving(blocking.handlers) as serving,
        pairing.channel(serving.address) as channel,
    ):
        waiter = asyncio.ensure_future(collect_responses(call(channel, kind, timeout=50)))
        await blocking.wait_started()
        stopping = asyncio.ensure_future(serving.server.stop(WAIT_S))
        await asyncio.sleep(0.05)
        assert not stopping.done()
        blocking.release.set()
        assert (await waiter)[-1] in (b"done", b"last")
        async with asyncio.timeout(WAIT_S):
            await stopping
        assert blocking.outcomes == ["finished"]


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
async def test_graceful_stop_cancels_calls_after_the_grace_period(
    pairing: Pairing, kind: str
) -> None:
    blocking = BlockingHandlers()
    async with (
        pairing.serving(blocking.handlers) as serving,
        pairing.channel(serving.address) as channel,
    ):
        waiter = asyncio.ensure_future(collect_responses(call(channel, kind, timeout=50)))
        await blocking.wait_started()
        async with asyncio.timeout(WAIT_S):
            await serving.server.stop(0.1)
            with pytest.raises(grpc.aio.AioRpcError) as failed:
                await waiter
        assert failed.value.code() in (Code.UNAVAILABLE, Code.CANCELLED)
        assert await blocking.wait_ended() == ["cancelled"]


async def test_stopped_server_rejects_new_calls(pairing: Pairing) -> None:
    blocking = BlockingHandlers()
    blocking.release.set()
    async with (
        pairing.serving(blocking.handlers) as serving,
        pairing.channel(serving.address) as channel,
    ):
        assert await call(channel, "Unary", timeout=WAIT_S) == b"done"
        await serving.server.stop(0)
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await call(channel, "Unary", timeout=WAIT_S)
        assert failed.value.code() is Code.UNAVAILABLE


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
async def test_connection_loss_ends_the_call_on_both_sides(pairing: Pairing, kind: str) -> None:
    blocking = BlockingHandlers()
    async with (
        pairing.serving(blocking.handlers) as serving,
        pairing.link(serving) as link,
        pairing.channel(link.address) as channel,
    ):
        waiter = asyncio.ensure_future(collect_responses(call(channel, kind, timeout=50)))
        await blocking.wait_started()
        async with asyncio.timeout(WAIT_S):
            link.break_connections()
            with pytest.raises(grpc.aio.AioRpcError) as failed:
                await waiter
        assert failed.value.code() is Code.UNAVAILABLE
        assert await blocking.wait_ended() == ["cancelled"]


@pytest.mark.sampled
async def test_channel_reconnects_after_connection_loss(pairing: Pairing) -> None:
    blocking = BlockingHandlers()
    blocking.release.set()
    async with (
        pairing.serving(blocking.handlers) as serving,
        pairing.link(serving) as link,
        pairing.channel(link.address) as channel,
    ):
        for count in (1, 2):
            response = await call(channel, "Unary", timeout=WAIT_S, wait_for_ready=True)
            assert response == b"done"
            assert link.connections == count
            link.break_connections()
            await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)


@pytest.mark.sampled
async def test_wait_for_ready_call_waits_for_the_server_to_start(
    pairing: Pairing,
) -> None:
    blocking = BlockingHandlers()
    blocking.release.set()
    address = pairing.free_address()
    async with pairing.channel(address) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await call(channel, "Unary", timeout=WAIT_S)
        assert failed.value.code() is Code.UNAVAILABLE
        waiter = asyncio.ensure_future(
            collect_responses(call(channel, "Unary", timeout=WAIT_S, wait_for_ready=True))
        )
        await asyncio.sleep(0.05)
        assert not waiter.done()
        async with pairing.serving(blocking.handlers, port=int(address.rpartition(":")[2])):
            assert await waiter == [b"done"]


async def test_closing_a_channel_cancels_its_calls(pairing: Pairing) -> None:
    blocking = BlockingHandlers()
    async with (
        pairing.serving(blocking.handlers) as serving,
        pairing.channel(serving.address) as channel,
    ):
        rpc = call(channel, "Unary", timeout=50)
        await blocking.wait_started()
        await channel.close()
        with pytest.raises(asyncio.CancelledError):
            await rpc
        assert await blocking.wait_ended() == ["cancelled"]
