"""Closed-loop writers: each writes a ConfigMap, and waits for the response before the next."""

import asyncio
import itertools
import time
from collections.abc import Iterator

import orjson

from pybernetes.component.tls import client_ssl_context
from tests.benchmarks.bench_apiserver import Client, request
from tests.support.api_session import MERGE
from tests.support.local_cluster import LocalCluster
from tests.support.waiting import STALL_S

from .api import HOST
from .requests import CONFIG_MAPS

OBJECT_BYTES = 4 << 10
"""About the size of a pod."""
OBJECTS = 5_000
"""A write to a recently changed object is slower if the watch cache is late. With few objects, that
would throttle the writers, and hide a cache that falls behind.
"""


class Writers:
    """Writers with one HTTP/1.1 connection each. The caller must call `close`."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._port = cluster.api_port
        self._tls = client_ssl_context(cluster.admin)
        self._clients: list[Client] = []
        self._requests = _requests()

    async def grow_to(self, count: int) -> None:
        """Connect more writers."""
        loop = asyncio.get_running_loop()
        while len(self._clients) < count:
            async with asyncio.timeout(STALL_S):
                _, client = await loop.create_connection(
                    lambda: Client(iter(())), HOST, self._port, ssl=self._tls
                )
            self._clients.append(client)

    async def write(self, seconds: float) -> float:
        """Run all writers; return the writes per second. Raises AssertionError if one fails."""
        started_s = time.monotonic()
        sending = []
        for client in self._clients:
            client.times_s.clear()
            requests = self._requests_until(started_s + seconds)
            sending.append(asyncio.wait_for(client.send(requests), seconds + STALL_S))
        outcomes = await asyncio.gather(*sending, return_exceptions=True)
        errors = [outcome for outcome in outcomes if outcome is not None]
        assert not errors, f"{len(errors)} writers failed; the first: {errors[0]!r}"
        return len(self.latencies_s()) / (time.monotonic() - started_s)

    def latencies_s(self) -> list[float]:
        """Return the duration of each successful request of the last `write`."""
        return [time_s for client in self._clients for time_s in client.times_s]

    def close(self) -> None:
        for client in self._clients:
            client.transport.abort()

    def _requests_until(self, end_s: float) -> Iterator[bytes]:
        while time.monotonic() < end_s:
            yield next(self._requests)


def _requests() -> Iterator[bytes]:
    """Create the ConfigMaps, then patch them in turn."""
    for number in range(OBJECTS):
        config_map = {"metadata": {"name": f"load-{number}"}, "data": {"a": "x" * OBJECT_BYTES}}
        yield request("POST", CONFIG_MAPS, orjson.dumps(config_map))
    for serial in itertools.count():
        patch = b'{"data":{"serial":"%d"}}' % serial
        yield request("PATCH", f"{CONFIG_MAPS}/load-{serial % OBJECTS}", patch, kind=MERGE)
