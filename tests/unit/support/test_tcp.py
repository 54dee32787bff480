import asyncio
import random
from collections.abc import Awaitable, Callable

import pytest

from tests.support.processes import Process
from tests.support.tcp import Tcp, TcpLoop

type Scenario = Callable[[Network], Awaitable[None]]


class Network:
    """A client, and a server that records its input and responds to each line."""

    def __init__(self, seed: int) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, TcpLoop)
        self.loop = loop
        self.tcp = loop.tcp = Tcp(random.Random(seed), loop)
        self.server = Process(loop, "server")
        self.client = Process(loop, "client")
        self.received = bytearray()
        self.close_reasons: list[str] = []
        self.may_read = asyncio.Event()
        self.may_read.set()

    async def serve(self) -> None:
        await asyncio.start_server(self._handle, "server", 1)

    async def _handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await self.may_read.wait()
            while data := await reader.read(10_000):
                self.received += data
                writer.write(b"." * data.count(b"\n"))
            self.close_reasons.append("end")
        except ConnectionResetError:
            self.close_reasons.append("reset")
        finally:
            writer.close()

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("server", 1)

    async def run_as_client(self, work: Awaitable[None]) -> None:
        async def wrapped() -> None:
            await work

        await self.client.spawn(wrapped())


def run_scenario(scenario: Scenario, seeds: int = 20) -> None:
    async def main(seed: int) -> None:
        network = Network(seed)
        await network.server.spawn(network.serve())
        await network.run_as_client(scenario(network))
        for process in (network.client, network.server):
            network.tcp.close_all(process.host)
            await process.kill()

    for seed in range(seeds):
        with asyncio.Runner(loop_factory=TcpLoop) as runner:
            runner.run(main(seed))


@pytest.mark.core
def test_bytes_arrive_in_order_and_get_responses() -> None:
    async def scenario(network: Network) -> None:
        reader, writer = await network.connect()
        sent = b"".join(b"%d\n" % number for number in range(1_000))
        for offset in range(0, len(sent), 7):
            writer.write(sent[offset : offset + 7])
            if offset % 5 == 0:
                await asyncio.sleep(0.000_1)
        await reader.readexactly(1_000)
        assert network.received == sent
        writer.close()
        await writer.wait_closed()
        await asyncio.sleep(1)
        assert network.close_reasons == ["end"]

    run_scenario(scenario)


def test_a_slow_reader_applies_backpressure() -> None:
    async def scenario(network: Network) -> None:
        _, writer = await network.connect()
        network.may_read.clear()
        for _ in range(20):
            writer.write(bytes(50_000))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(10):
                await writer.drain()
        network.may_read.set()
        await writer.drain()
        writer.close()
        await asyncio.sleep(1)
        assert len(network.received) == 1_000_000

    run_scenario(scenario, seeds=3)


def test_a_partition_delays_data_and_blocks_new_connections() -> None:
    async def scenario(network: Network) -> None:
        _, writer = await network.connect()
        network.tcp.cut("client", "server")
        writer.write(b"late\n")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await network.connect()
        assert network.received == b""
        network.tcp.heal()
        await asyncio.sleep(1)
        assert network.received == b"late\n"
        writer.close()

    run_scenario(scenario)


def test_a_one_way_partition_lets_the_other_direction_through() -> None:
    async def scenario(network: Network) -> None:
        reader, writer = await network.connect()
        network.tcp.cut("server", "client")
        writer.write(b"hello\n")
        await asyncio.sleep(1)
        assert network.received == b"hello\n"
        network.tcp.heal()
        assert await reader.readexactly(1) == b"."
        writer.close()

    run_scenario(scenario)


def test_a_reset_reaches_both_ends_and_drops_data_in_flight() -> None:
    async def scenario(network: Network) -> None:
        reader, writer = await network.connect()
        writer.write(b"one\n")
        await reader.readexactly(1)
        writer.write(b"two\n")
        network.tcp.reset("client", "server")
        with pytest.raises(ConnectionResetError):
            await reader.read(1)
        await asyncio.sleep(1)
        assert network.received == b"one\n"
        assert network.close_reasons == ["reset"]

    run_scenario(scenario)


def test_a_killed_process_closes_its_connections_and_listeners() -> None:
    async def scenario(network: Network) -> None:
        reader, writer = await network.connect()
        network.tcp.close_all("server")
        await network.server.kill()
        assert await reader.read(1) == b""
        writer.close()
        with pytest.raises(ConnectionRefusedError):
            await network.connect()

    run_scenario(scenario)


def test_powered_off_host_drops_packets_and_resets_connections_after_boot() -> None:
    async def scenario(network: Network) -> None:
        reader, writer = await network.connect()
        network.tcp.power_off("server")
        await network.server.kill()
        writer.write(b"hello\n")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(5):
                await reader.read(1)
        network.tcp.power_on("server")
        with pytest.raises(ConnectionResetError):
            await reader.read(1)

    run_scenario(scenario)
