"""Benchmark custom resources against ConfigMaps, and serving a thousand large CRDs.

Run: .venv/bin/python tests/benchmarks/bench_custom.py [objects] [definitions]    (about a minute)

The default is both phases. The custom resource has 200 fields and the ConfigMap 200 keys. Ratios
compare API server CPU time within one run: above 1, the custom resource is cheaper. DEFINITIONS=100
overrides the default of 1,000 CRDs of 50 KB each.
"""

import asyncio
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
import uvloop
from bench_apiserver import Client, cpu_s, request

from pybernetes.component.tls import client_ssl_context
from tests.support import interpreter
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver
from tests.support.custom_resources import (
    DEFINITIONS,
    GROUP,
    condition,
    define,
    definition,
    resource,
    version,
)
from tests.support.local_cluster import memory_mib

FIELDS = 200
OBJECTS = 500
CLIENTS = 16
ROUNDS = 3
"""Rounds per kind, alternating; the minimum counts, because the machine is shared."""
LISTS = 40
COUNT = int(os.environ.get("DEFINITIONS", "1000"))
DEFINITION_BYTES = 50_000
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
MAPS = "/api/v1/namespaces/default/configmaps"


@dataclass
class Bench:
    server: ApiServerProcess

    async def load(self, clients: int, make: Callable[[int], Iterator[bytes]]) -> float:
        """Send each client's requests; return the API server's CPU microseconds per request."""
        loop = asyncio.get_running_loop()
        context = client_ssl_context(self.server.certificates[ADMIN])
        pid = self.server._running["apiserver"].pid
        protocols = []
        before = cpu_s(pid)
        for number in range(clients):
            _, protocol = await loop.create_connection(
                lambda number=number: Client(make(number)),  # type: ignore[misc]
                "127.0.0.1",
                self.server.port,
                ssl=context,
                server_hostname="127.0.0.1",
            )
            protocols.append(protocol)
        for protocol in protocols:
            await protocol.done
            protocol.transport.close()
        return (cpu_s(pid) - before) / sum(len(each.times_s) for each in protocols) * 1e6

    async def objects(self) -> None:
        """Create, read and list equal objects of both kinds."""
        string = {"type": "string"}
        number = {"type": "integer"}
        fields = {f"field-{n:03}": number if n % 4 == 0 else string for n in range(FIELDS)}
        schema = {"type": "object", "properties": {"spec": _object(fields)}}
        path = define(self.server, "benches", version(schema=schema))
        data = {
            name: "1" if kind is number else f"value of {name}" for name, kind in fields.items()
        }
        spec = {name: 1 if fields[name] is number else value for name, value in data.items()}
        kinds: dict[str, tuple[str, Any]] = {
            "ConfigMap": (MAPS, {"apiVersion": "v1", "kind": "ConfigMap", "data": data}),
            "custom": (path, resource("Benche", "", **spec)),
        }
        costs: dict[str, dict[str, float]] = {"create": {}, "get": {}, "list": {}}
        for round_index in range(ROUNDS):
            for kind, (collection, body) in kinds.items():
                for action, cost in (await self._turn(collection, body, round_index)).items():
                    costs[action][kind] = min(cost, costs[action].get(kind, cost))
        for action, cost in costs.items():
            ratio = cost["ConfigMap"] / cost["custom"]
            print(
                f"{action:<7} ConfigMap {cost['ConfigMap']:>8.0f} us  "
                f"custom {cost['custom']:>8.0f} us  ratio {ratio:.2f}"
            )

    async def _turn(self, path: str, body: Any, round_index: int) -> dict[str, float]:
        def create(number: int) -> Iterator[bytes]:
            for count in range(number, OBJECTS, CLIENTS):
                metadata = {"name": f"t{round_index}-{count}"}
                yield request("POST", path, orjson.dumps({**body, "metadata": metadata}))

        read = request("GET", f"{path}/t{round_index}-7")
        # the selector bypasses cached responses
        list_request = request("GET", f"{path}?labelSelector=!a")
        return {
            "create": await self.load(CLIENTS, create),
            "get": await self.load(CLIENTS, lambda _: iter([read] * OBJECTS)),
            "list": await self.load(1, lambda _: iter([list_request] * LISTS)),
        }

    async def definitions(self) -> None:
        """Create many large CRDs; measure the time until all are served, and their memory."""
        pid = self.server._running["apiserver"].pid
        before = memory_mib(pid)
        started = time.perf_counter()
        used = cpu_s(pid)

        def make(number: int) -> Iterator[bytes]:
            for count in range(number, COUNT, CLIENTS):
                yield request("POST", DEFINITIONS, orjson.dumps(_large(count)))

        await self.load(CLIENTS, make)
        established = condition(
            self.server, f"kind{COUNT - 1}s.group{(COUNT - 1) % 50}.{GROUP}", "Established"
        )
        assert established["status"] == "True"
        self._wait()
        elapsed_s = time.perf_counter() - started
        print(
            f"{COUNT} definitions of {len(orjson.dumps(_large(0))) / 1000:.0f} KB: served after "
            f"{elapsed_s:.1f} s ({cpu_s(pid) - used:.1f} s of CPU), "
            f"{memory_mib(pid) - before:.0f} MiB more"
        )
        times = []
        for count in range(3):
            path = f"{DEFINITIONS}/kind0s.group0.{GROUP}"
            change = {"metadata": {"labels": {"turn": str(count)}}}
            merge = {"Content-Type": "application/merge-patch+json"}
            self.server.request("PATCH", path, change, headers=merge)
            started = time.perf_counter()
            self._kinds()
            times.append((time.perf_counter() - started) * 1000)
        print(f"aggregated discovery after a change: {min(times):.0f} ms")
        self.server.stop("apiserver")
        started = time.perf_counter()
        self.server.start_apiserver()
        self._wait()
        pid = self.server._running["apiserver"].pid
        print(
            f"started again: all served after {time.perf_counter() - started:.1f} s, "
            f"{memory_mib(pid):.0f} MiB in all"
        )

    def _wait(self) -> None:
        """Wait until discovery lists all CRDs."""
        while len(self._kinds()) < COUNT:
            time.sleep(0.01)

    def _kinds(self) -> list[Any]:
        _, discovery = self.server.request("GET", "/apis", headers={"Accept": AGGREGATED})
        return [
            each
            for group in discovery["items"]
            if group["metadata"]["name"].startswith("group")
            for version in group["versions"]
            for each in version["resources"]
        ]


def _object(properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties}


def _large(number: int) -> dict[str, Any]:
    """Return a CRD of about DEFINITION_BYTES."""
    field = {"type": "string", "description": "What the owner of this field wants it to be. " * 3}
    count = DEFINITION_BYTES // (len(orjson.dumps(field)) + 15)
    properties = {f"field-{n:04}": field for n in range(count)}
    schema = {"type": "object", "properties": {"spec": _object(properties)}}
    return definition(f"kind{number}s", version(schema=schema), group=f"group{number % 50}.{GROUP}")


async def measure(server: ApiServerProcess, phases: set[str]) -> None:
    bench = Bench(server)
    if "objects" in phases:
        await bench.objects()
    if "definitions" in phases:
        await bench.definitions()


def main() -> None:
    phases = set(sys.argv[1:]) or {"objects", "definitions"}
    print(interpreter.machine())
    with (
        tempfile.TemporaryDirectory() as directory,
        running_apiserver(Path(directory), "pybernetes") as server,
    ):
        uvloop.run(measure(server, phases))


if __name__ == "__main__":
    main()
