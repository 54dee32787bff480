"""Client workloads for bench_store.py; each function takes one measurement on one store."""

import asyncio
import os
import statistics
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import cast

import ngh2

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.transport.channel import Channel

PHASE_S = 2.0
WARM_UP_S = 0.4
TURN_S = 0.1
CHANNELS = 4
VALUE = b"x" * 300
LARGE = 2_500
LISTED = 10_000
WATCH_CHANNELS = 10
WATCH_WRITES = 100
WATCH_PAUSE_S = 0.02
CALL_S = 30.0
MESSAGE_BYTES = 64 << 20
SNAPSHOT_S = 300.0
WATCH_HEADERS = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/etcdserverpb.Watch/Watch"),
    (b":authority", b"store"),
    (b"content-type", b"application/grpc"),
    (b"te", b"trailers"),
]
TICKS_S = 1 / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True, slots=True)
class Servers:
    """A store cluster: its client addresses and its processes."""

    name: str
    addresses: list[str]
    pids: list[int]
    kill: Callable[[], None]
    start: Callable[[], None]
    pid: Callable[[], int]

    def cpu_s(self) -> float:
        """Return the total CPU time of all members."""
        return sum(map(_cpu_s, self.pids))


@dataclass(frozen=True, slots=True)
class Measurement:
    """The result of one measurement."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    mib: float = 0.0


Operation = Callable[[pb_grpc.KVStub, int, int], Awaitable[object]]


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * TICKS_S


def _pss_mib(pid: int) -> float:
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) / 1_024
    raise AssertionError("the kernel does not say")


def _channels(stack: AsyncExitStack, servers: Servers, count: int) -> list[Channel]:
    addresses = servers.addresses
    channels = [
        Channel(addresses[index % len(addresses)], receive_max=MESSAGE_BYTES)
        for index in range(count)
    ]
    for channel in channels:
        stack.push_async_callback(channel.close)
    return channels


async def wait_serving(addresses: list[str]) -> None:
    """Wait until every member serves a linearizable read."""
    for address in addresses:
        channel = Channel(address)
        read = pb_grpc.KVStub(channel).Range
        await read(pb.RangeRequest(key=b"x"), timeout=CALL_S, wait_for_ready=True)
        await channel.close()


async def _phase(
    stubs: list[pb_grpc.KVStub], operation: Operation, clients: int, until: Callable[[], bool]
) -> list[float]:
    """Run closed-loop clients until `until` holds; return the latency of each call."""
    latencies: list[float] = []

    async def client(id: int) -> None:
        kv = stubs[id % len(stubs)]
        number = 0
        while not until():
            before = time.perf_counter()
            await operation(kv, id, number)
            latencies.append(time.perf_counter() - before)
            number += 1

    async with asyncio.TaskGroup() as tasks:
        for id in range(clients):
            tasks.create_task(client(id))
    return latencies


def _within(seconds: float) -> Callable[[], bool]:
    end = time.perf_counter() + seconds
    return lambda: time.perf_counter() >= end


def _measurement(
    latencies: list[float], elapsed_s: float, cpu_s: float, mib: float = 0.0
) -> Measurement:
    latencies.sort()
    return Measurement(
        len(latencies) / elapsed_s,
        statistics.median(latencies) * 1_000,
        latencies[int(len(latencies) * 0.99)] * 1_000,
        cpu_s / len(latencies) * 1e6,
        mib,
    )


async def _is_leader(address: str) -> bool:
    channel = Channel(address)
    status = await pb_grpc.MaintenanceStub(channel).Status(pb.StatusRequest(), timeout=CALL_S)
    await channel.close()
    return bool(status.leader == status.header.member_id)


async def _throughput(
    servers: Servers, operation: Operation, clients: int, quick: bool, *, at_leader: bool = True
) -> Measurement:
    """Measure an operation. Members are ordered by role, so the election result cannot matter."""
    is_leader = {address: await _is_leader(address) for address in servers.addresses}
    servers = replace(
        servers, addresses=sorted(is_leader, key=is_leader.__getitem__, reverse=at_leader)
    )
    async with AsyncExitStack() as stack:
        channels = _channels(stack, servers, min(clients, max(CHANNELS, len(servers.addresses))))
        stubs = [pb_grpc.KVStub(channel) for channel in channels]
        await _phase(stubs, operation, clients, _within(WARM_UP_S))
        before = time.perf_counter()
        cpu_s = servers.cpu_s()
        latencies = await _phase(stubs, operation, clients, _within(PHASE_S / (2 if quick else 1)))
        return _measurement(latencies, time.perf_counter() - before, servers.cpu_s() - cpu_s)


def _key(client: int, number: int) -> bytes:
    return b"b/%d/%d" % (client, number % 500)


def _put(kv: pb_grpc.KVStub, client: int, number: int) -> Awaitable[object]:
    return kv.Put(pb.PutRequest(key=_key(client, number), value=VALUE), timeout=CALL_S)


def _txn(kv: pb_grpc.KVStub, client: int, number: int) -> Awaitable[object]:
    key = _key(client, number)
    compare = pb.Compare(result=pb.Compare.GREATER, target=pb.Compare.MOD, key=key, mod_revision=-1)
    put = pb.RequestOp(request_put=pb.PutRequest(key=key, value=VALUE))
    get = pb.RequestOp(request_range=pb.RangeRequest(key=key))
    return kv.Txn(pb.TxnRequest(compare=[compare], success=[put], failure=[get]), timeout=CALL_S)


def _range(kv: pb_grpc.KVStub, client: int, number: int) -> Awaitable[object]:
    return kv.Range(pb.RangeRequest(key=_key(client, number)), timeout=CALL_S)


def _serializable(kv: pb_grpc.KVStub, client: int, number: int) -> Awaitable[object]:
    request = pb.RangeRequest(key=_key(client, number), serializable=True)
    return kv.Range(request, timeout=CALL_S)


async def puts(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure puts."""
    return await _throughput(servers, _put, clients, quick)


async def alternating_puts(stores: list[Servers]) -> dict[str, float]:
    """Return one client's puts per second on each store.

    The stores take short turns, because the disk's latency changes from one second to the next.
    """
    latencies: dict[str, list[float]] = {each.name: [] for each in stores}
    async with AsyncExitStack() as stack:
        stubs = {each.name: pb_grpc.KVStub(*_channels(stack, each, 1)) for each in stores}
        for stub in stubs.values():
            await _phase([stub], _put, 1, _within(TURN_S))
        for _ in range(round(PHASE_S / TURN_S)):
            for name, stub in stubs.items():
                latencies[name] += await _phase([stub], _put, 1, _within(TURN_S))
    return {name: len(each) / sum(each) for name, each in latencies.items()}


async def forwarded_puts(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure puts sent to a follower."""
    return await _throughput(servers, _put, clients, quick, at_leader=False)


async def txns(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure compare-and-put transactions."""
    return await _throughput(servers, _txn, clients, quick)


async def ranges(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure linearizable reads."""
    return await _throughput(servers, _range, clients, quick)


async def serializable_ranges(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure serializable reads."""
    return await _throughput(servers, _serializable, clients, quick)


async def _fill(servers: Servers, prefix: bytes, keys: int, clients: int) -> None:
    numbers = iter(range(keys))
    value = os.urandom(LARGE)
    async with AsyncExitStack() as stack:
        stubs = [pb_grpc.KVStub(channel) for channel in _channels(stack, servers, CHANNELS)]

        async def client(kv: pb_grpc.KVStub) -> None:
            for number in numbers:
                request = pb.PutRequest(key=b"%b%08d" % (prefix, number), value=value)
                await kv.Put(request, timeout=CALL_S)

        async with asyncio.TaskGroup() as tasks:
            for index in range(clients):
                tasks.create_task(client(stubs[index % len(stubs)]))


async def lists(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure ranges of 10,000 keys of 2.5 KB; decoding is skipped, as it would dominate."""
    await _fill(servers, b"list/", LISTED, 64)
    async with AsyncExitStack() as stack:
        (channel,) = _channels(stack, servers, 1)
        call = channel.unary_unary("/etcdserverpb.KV/Range")
        request = pb.RangeRequest(key=b"list/", range_end=b"list0").SerializeToString()
        latencies = []
        before = time.perf_counter()
        cpu_s = servers.cpu_s()
        for _ in range(10 if quick else 30):
            start = time.perf_counter()
            response = await call(request, timeout=CALL_S)
            latencies.append(time.perf_counter() - start)
            assert len(response) > LISTED * LARGE
        return _measurement(latencies, time.perf_counter() - before, servers.cpu_s() - cpu_s)


class _Watchers(asyncio.Protocol):
    """Many watch streams on one connection, read with minimal overhead.

    A normal client takes longer to receive an event than the store takes to send it, so a thousand
    of them on the same machine would measure the client.
    """

    def __init__(self, key: bytes, streams: int, on_event: Callable[[bytes], None]) -> None:
        self._http2 = ngh2.Connection(ngh2.Role.CLIENT, ngh2.Configuration(max_settings=64))
        self._key = key
        self._streams = streams
        self._on_event = on_event
        self._created = 0
        self.ready = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._http2.initiate_connection({ngh2.Setting.INITIAL_WINDOW_SIZE: 1 << 20})
        self._http2.set_local_window_size(1 << 26)
        create = pb.WatchCreateRequest(key=self._key)
        request = pb.WatchRequest(create_request=create).SerializeToString()
        for _ in range(self._streams):
            stream = self._http2.send_request(WATCH_HEADERS)
            self._http2.send_data(stream, b"\0" + len(request).to_bytes(4, "big") + request)
        self._transport.write(self._http2.data_to_send())

    def data_received(self, data: bytes) -> None:
        self._http2.receive_data(data)
        for event in self._http2.events():
            if isinstance(event, ngh2.DataReceived):
                if self._created < self._streams:
                    self._created += 1
                    if self._created == self._streams:
                        self.ready.set()
                else:
                    self._on_event(event.data[-8:])
        self._transport.write(self._http2.data_to_send())


async def watches(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure the latency from sending a put to its delivery to each of many watchers."""
    latencies: list[float] = []
    sent: dict[bytes, float] = {}
    round_over = asyncio.Event()
    key = b"watched/%d" % time.monotonic_ns()

    def on_event(value: bytes) -> None:
        latencies.append(time.perf_counter() - sent[value])
        if len(latencies) % clients == 0:
            round_over.set()

    loop = asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        (channel,) = _channels(stack, servers, 1)
        for index in range(WATCH_CHANNELS):
            host, _, port = servers.addresses[index % len(servers.addresses)].rpartition(":")
            transport, watchers = await loop.create_connection(
                lambda: _Watchers(key, clients // WATCH_CHANNELS, on_event), host, int(port)
            )
            stack.callback(transport.abort)
            await watchers.ready.wait()
        kv = pb_grpc.KVStub(channel)
        before = time.perf_counter()
        cpu_s = servers.cpu_s()
        for number in range(WATCH_WRITES // (4 if quick else 1)):
            value = b"%08d" % number
            round_over.clear()
            sent[value] = time.perf_counter()
            await kv.Put(pb.PutRequest(key=key, value=value), timeout=CALL_S)
            await round_over.wait()
            await asyncio.sleep(WATCH_PAUSE_S)
        elapsed_s = time.perf_counter() - before
        cpu_s = servers.cpu_s() - cpu_s
    return _measurement(latencies, elapsed_s, cpu_s)


async def memory(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Measure memory use with 100,000 keys of 2.5 KB; the rate is that of the puts."""
    keys = 10_000 if quick else 100_000
    before = time.perf_counter()
    cpu_s = servers.cpu_s()
    await _fill(servers, b"memory/", keys, clients)
    elapsed_s = time.perf_counter() - before
    used_s = servers.cpu_s() - cpu_s
    latency_s = elapsed_s * clients / keys
    mib = _pss_mib(servers.pid())
    return Measurement(
        keys / elapsed_s, latency_s * 1_000, latency_s * 1_000, used_s / keys * 1e6, mib
    )


async def restart(servers: Servers, clients: int, quick: bool) -> Measurement:
    """Kill a store with 1 GB of data and measure the time until it serves again."""
    await _fill(servers, b"restart/", 40_000 if quick else 400_000, clients)
    servers.kill()
    before = time.perf_counter()
    servers.start()
    await wait_serving(servers.addresses)
    elapsed_s = time.perf_counter() - before
    return Measurement(
        1 / elapsed_s, elapsed_s * 1_000, elapsed_s * 1_000, 0.0, _pss_mib(servers.pid())
    )


async def snapshot(servers: Servers) -> dict[str, Measurement]:
    """Measure puts before and during a 1 GB snapshot."""
    await _fill(servers, b"snapshot/", 400_000, 64)
    async with AsyncExitStack() as stack:
        channels = _channels(stack, servers, CHANNELS)
        stubs = [pb_grpc.KVStub(channel) for channel in channels]
        maintenance = pb_grpc.MaintenanceStub(channels[0])
        # defragment after preloading the store
        await maintenance.Defragment(pb.DefragmentRequest(), timeout=SNAPSHOT_S)
        figures = {}
        phases: dict[str, Callable[[], Awaitable[object]]] = {
            "no snapshot": lambda: asyncio.sleep(10),
            "a snapshot of 1 GB": lambda: maintenance.Defragment(
                pb.DefragmentRequest(), timeout=SNAPSHOT_S
            ),
        }
        for title, begin in phases.items():
            running = asyncio.ensure_future(_finish(begin()))
            before = time.perf_counter()
            latencies = await _phase(stubs, _paced_put, 16, running.done)
            figures[title] = _measurement(latencies, time.perf_counter() - before, 0.0)
        return figures


async def _finish(awaited: Awaitable[object]) -> None:
    await awaited


async def _paced_put(kv: pb_grpc.KVStub, client: int, number: int) -> None:
    await _put(kv, client, number)
