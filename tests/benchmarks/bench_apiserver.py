"""Benchmark the API server: creates, reads, lists and watches of 5 KB pods, over TLS.

Run: .venv/bin/python tests/benchmarks/bench_apiserver.py [phase ...]    (about 2 minutes)

Phases: ready get cached list watch create patch memory; the default is all of them. PODS=100000
overrides the default of 10,000 pods. One API server runs on a single-member store that fsyncs every
write; STORE=etcd uses etcd instead. The client and the servers share this machine, and the CPU time
of each process is read from the kernel.
"""

import asyncio
import itertools
import os
import ssl
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import orjson
import uvloop

from pybernetes.component.tls import client_ssl_context
from pybernetes.testbed import reaper
from tests.support import interpreter
from tests.support.api_session import MERGE
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver
from tests.support.local_cluster import memory_mib

PODS = int(os.environ.get("PODS", "10000"))
CLIENTS = (1, 16, 64)
PHASE_S = 3.0
WATCHERS = 1_000
EVENTS = 100
EVENTS_PER_S = 20
PODS_PATH = "/api/v1/namespaces/default/pods"
LEASES_PATH = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
AS_TABLE = "Accept: application/json;as=Table;v=v1;g=meta.k8s.io\r\n"
PATCHERS = 16
PHASES = {"ready", "create", "patch", "get", "cached", "list", "watch", "memory"}


def pod(name: str) -> dict[str, Any]:
    """Return a realistic Deployment pod, which is 5 KB when stored."""
    environment = [{"name": f"SETTING_{n}", "value": f"value-{n:04d}"} for n in range(4)]
    probe = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 5}
    limits = {"limits": {"cpu": "500m", "memory": "256Mi"}, "requests": {"cpu": "100m"}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "labels": {"app": "web", "tier": "front", "pod-template-hash": "6d4cf56db6"},
            "annotations": {"example.com/checksum": "f" * 64, "example.com/owner": "a-team"},
        },
        "spec": {
            "containers": [
                {
                    "name": each,
                    "image": f"registry.example.com/{each}:1.2.3",
                    "ports": [{"containerPort": 8080, "name": "http"}],
                    "env": environment,
                    "resources": limits,
                    "livenessProbe": probe,
                    "readinessProbe": probe,
                    "volumeMounts": [{"name": "config", "mountPath": "/etc/app"}],
                }
                for each in ("app", "sidecar")
            ],
            "volumes": [{"name": "config", "configMap": {"name": "app"}}],
        },
    }


def unique_pod(number: int) -> bytes:
    """Return a pod with unique labels, images and environment, so that every cache misses."""
    return _UNIQUE_POD.replace(b"@", b"%d" % number)


_UNIQUE_POD = (
    orjson.dumps(pod("unique-@"))
    .replace(b"6d4cf56db6", b"hash-@")
    .replace(b":1.2.3", b":1.2.@")
    .replace(b'"value-', b'"value-@-')
    .replace(b"SETTING_0", b"SETTING_0_@")
)


def request(
    method: str, path: str, body: bytes = b"", headers: str = "", kind: str = "application/json"
) -> bytes:
    """Return a serialized HTTP request."""
    head = f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nUser-Agent: bench/1\r\n{headers}"
    if "Accept:" not in headers:
        head += "Accept: application/json\r\n"
    if body:
        head += f"Content-Type: {kind}\r\nContent-Length: {len(body)}\r\n"
    return head.encode() + b"\r\n" + body


class Client(asyncio.Protocol):
    """A connection that sends the next request as soon as a response arrives."""

    def __init__(self, requests: Iterator[bytes]) -> None:
        self._requests = requests
        self._missing = -1
        self._buffer = b""
        self.times_s: list[float] = []
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._next()

    async def send(self, requests: Iterator[bytes]) -> None:
        """Send more requests on this connection; return after the last response."""
        self._requests = requests
        self.done = asyncio.get_running_loop().create_future()
        self._next()
        await self.done

    def _next(self) -> None:
        next_request = next(self._requests, None)
        if next_request is None:
            self.done.set_result(None)
            return
        self._started = time.perf_counter()
        self.transport.write(next_request)

    def data_received(self, data: bytes) -> None:
        if self._missing < 0:
            self._buffer += data
            end = self._buffer.find(b"\r\n\r\n")
            if end < 0:
                return
            head = self._buffer[: end + 2].lower()
            assert head[9:10] == b"2", self._buffer[:2000]
            if b"content-length:" in head:
                at = head.index(b"content-length:") + 15
                length = int(head[at : head.index(b"\r", at)])
                self._missing = length - (len(self._buffer) - end - 4)
            elif self._buffer.endswith(b"\r\n0\r\n\r\n"):  # kube-apiserver uses chunked encoding
                self._missing = 0
            else:
                return
            self._buffer = b""
        else:
            self._missing -= len(data)
        if not self._missing:
            self._missing = -1
            self.times_s.append(time.perf_counter() - self._started)
            self._next()

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(error or ConnectionResetError("server closed"))


class Watcher(asyncio.Protocol):
    """One watch, which reports the number of each event as it arrives."""

    def __init__(self, path: str, arrived: Callable[[int], None]) -> None:
        self._path = path
        self._arrived = arrived
        self._count = 0
        self.started: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.write(request("GET", self._path))

    def data_received(self, data: bytes) -> None:
        if not self.started.done():
            self.started.set_result(data)
        for _ in range(data.count(b'{"type":"')):
            self._arrived(self._count)
            self._count += 1


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process, summed over its tasks' schedstat."""
    total_ns = 0
    for task in Path(f"/proc/{pid}/task").iterdir():
        total_ns += int((task / "schedstat").read_text().split()[0])
    return total_ns / 1e9


def process_tree(root: int) -> list[int]:
    """Return a process and its descendants."""
    pids = [root]
    for pid in pids:
        pids += [child for thread in reaper.threads(pid) for child in reaper.children(thread)]
    return pids


@dataclass
class Result:
    """One measurement. CPU is per request, or per event and watcher, and includes workers."""

    per_s: float
    p50_ms: float
    p99_ms: float
    apiserver_us: float
    store_us: float
    client_us: float

    def __str__(self) -> str:
        return (
            f"{self.per_s:>6.0f}/s  p50 {self.p50_ms:>6.2f} ms  p99 {self.p99_ms:>6.2f} ms  "
            f"CPU us: apiserver {self.apiserver_us:>6.1f}  store {self.store_us:>5.1f}  "
            f"client {self.client_us:>4.1f}"
        )


def for_seconds[T](seconds: float, requests: Iterable[T]) -> Iterator[T]:
    """Yield requests for `seconds`, counted from the first one."""
    deadline = time.perf_counter() + seconds
    for each in requests:
        if time.perf_counter() >= deadline:
            return
        yield each


@dataclass
class Bench:
    server: ApiServerProcess
    context: ssl.SSLContext

    def pids(self) -> tuple[int, int]:
        running = self.server._running
        return running["apiserver"].pid, running["store"].pid

    async def connect[P: asyncio.Protocol](self, protocol: P) -> P:
        await asyncio.get_running_loop().create_connection(
            lambda: protocol, "127.0.0.1", self.server.port, ssl=self.context
        )
        return protocol

    async def measured(self, work: Awaitable[list[float]]) -> Result:
        """Measure `work`, which returns the latency of each operation in seconds."""
        groups = (*map(process_tree, self.pids()), [os.getpid()])
        before = [sum(map(cpu_s, pids)) for pids in groups]
        started = time.perf_counter()
        times = await work
        elapsed_s = time.perf_counter() - started
        count = len(times)
        used = [
            (sum(map(cpu_s, pids)) - start_s) / count * 1e6
            for pids, start_s in zip(groups, before, strict=True)
        ]
        times.sort()
        return Result(
            count / elapsed_s, times[count // 2] * 1e3, times[count * 99 // 100] * 1e3, *used
        )

    async def run(self, clients: int, make: Callable[[int], Iterator[bytes]]) -> Result:
        """Send each client's requests sequentially. Connection setup is not measured."""
        connected = [await self.connect(Client(iter(()))) for _ in range(clients)]

        async def work() -> list[float]:
            await asyncio.gather(*(each.send(make(n)) for n, each in enumerate(connected)))
            return [time_s for each in connected for time_s in each.times_s]

        result = await self.measured(work())
        for each in connected:
            each.transport.close()
        return result

    async def load(self, name: str, clients: int, make: Callable[[int], Iterator[bytes]]) -> None:
        print(f"{name:<22}{clients:>3} clients {await self.run(clients, make)}", flush=True)

    async def create(self) -> None:
        numbers = itertools.count()
        for name, bodies in (
            ("create from template", (orjson.dumps(pod(f"create-{n}")) for n in numbers)),
            ("create unique", map(unique_pod, numbers)),
        ):
            requests = (request("POST", PODS_PATH, body) for body in bodies)
            for clients in CLIENTS:
                await self.load(name, clients, lambda _, r=requests: for_seconds(PHASE_S, r))  # type: ignore[misc]

    async def patches(self) -> None:
        """Measure merge patches, status patches and Lease renewals; clients share no objects."""
        for number in range(PATCHERS):
            self.server.request("POST", PODS_PATH, pod(f"patched-{number}"))
            self.server.request("POST", LEASES_PATH, {"metadata": {"name": f"node-{number}"}})
        ready = [{"type": "Ready", "status": "True", "reason": "", "message": ""}]
        for name, path, part in (
            ("merge patch", f"{PODS_PATH}/patched-%d", {"metadata": {"annotations": {"at": "%s"}}}),
            (
                "status patch",
                f"{PODS_PATH}/patched-%d/status",
                {"status": {"message": "%s", "conditions": ready}},
            ),
            ("lease renewal", f"{LEASES_PATH}/node-%d", {"spec": {"holderIdentity": "%s"}}),
        ):
            text = orjson.dumps(part).decode()

            def make(number: int, path: str = path, text: str = text) -> Iterator[bytes]:
                for count in for_seconds(PHASE_S, itertools.count()):
                    yield request("PATCH", path % number, (text % count).encode(), kind=MERGE)

            await self.load(name, PATCHERS, make)

    async def fill(self) -> None:
        """Create the pods for the read and list phases."""

        def make(number: int) -> Iterator[bytes]:
            for index in range(number, PODS, 16):
                yield request("POST", PODS_PATH, orjson.dumps(pod(f"pod-{index}")))

        await self.load("fill", 16, make)

    async def reads(self, name: str, query: str) -> None:
        requests = itertools.repeat(request("GET", f"{PODS_PATH}/pod-17{query}"))
        for clients in CLIENTS:
            await self.load(name, clients, lambda _: for_seconds(PHASE_S, requests))

    async def lists(self) -> None:
        for name, path, headers in (
            ("LIST", PODS_PATH, ""),
            ("LIST cached", f"{PODS_PATH}?resourceVersion=0", ""),
            ("LIST gzip", PODS_PATH, "Accept-Encoding: gzip\r\n"),
            ("LIST limit=500", f"{PODS_PATH}?limit=500", ""),
            ("Table limit=500", f"{PODS_PATH}?limit=500", AS_TABLE),
        ):
            for round_index in range(2):
                raw = request("GET", path, headers=headers)
                times = 1 if round_index == 0 else 5
                label = f"{name} {'first' if round_index == 0 else 'again'}"
                await self.load(label, 1, lambda _, raw=raw, n=times: iter([raw] * n))  # type: ignore[misc]

    async def watch(self, namespace: str, events: int = EVENTS) -> Result:
        """Create ConfigMaps at a steady rate in a new namespace that many clients watch."""
        self.server.add_namespace(namespace)
        path = f"/api/v1/namespaces/{namespace}/configmaps"
        sent: list[float] = []
        delays: list[float] = []
        done = asyncio.Event()

        def arrived(number: int) -> None:
            delays.append(time.perf_counter() - sent[number])
            if len(delays) == WATCHERS * events:
                done.set()

        watched = f"{path}?watch=1&resourceVersion=0"
        watchers = [await self.connect(Watcher(watched, arrived)) for _ in range(WATCHERS)]
        for watcher in watchers:
            assert (await watcher.started).startswith(b"HTTP/1.1 200"), watcher.started.result()
        writer = await self.connect(Client(iter(())))

        async def work() -> list[float]:
            for number in range(events):
                tree = {"metadata": {"name": f"watched-{number}"}, "data": {"text": "x" * 1000}}
                sent.append(time.perf_counter())
                await writer.send(iter([request("POST", path, orjson.dumps(tree))]))
                await asyncio.sleep(max(0.0, sent[-1] + 1 / EVENTS_PER_S - time.perf_counter()))
            await asyncio.wait_for(done.wait(), 60)
            return delays

        result = await self.measured(work())
        writer.transport.close()
        for watcher in watchers:
            watcher.transport.close()
        return result

    def memory(self, label: str) -> None:
        api, store = (sum(map(memory_mib, process_tree(pid))) for pid in self.pids())
        print(f"memory {label}: apiserver {api:.0f} MiB, store {store:.0f} MiB")

    def ready(self) -> None:
        """Restart the API server and measure its time to readiness."""
        for _ in range(3):
            self.server.stop("apiserver")
            started = time.perf_counter()
            self.server.start_apiserver()
            elapsed_s = time.perf_counter() - started
            print(f"ready after {elapsed_s:.2f} s")


async def measure(server: ApiServerProcess, phases: set[str]) -> None:
    bench = Bench(server, client_ssl_context(server.certificates[ADMIN]))
    if "ready" in phases:
        bench.ready()
    bench.memory("idle")
    if phases & {"get", "cached", "list", "memory"}:
        await bench.fill()
        _, stored = server.request("GET", f"{PODS_PATH}/pod-17")
        print(f"a stored pod has {len(orjson.dumps(stored))} bytes")
        bench.memory(f"with {PODS} pods")
    if "get" in phases:
        await bench.reads("GET consistent", "")
    if "cached" in phases:
        await bench.reads("GET cached", "?resourceVersion=0")
    if "list" in phases:
        await bench.lists()
    if "watch" in phases:
        print(f"{WATCHERS} watchers, {EVENTS_PER_S} events/s: {await bench.watch('watched')}")
    if "create" in phases:
        await bench.create()
    if "patch" in phases:
        await bench.patches()
    bench.memory("at the end")


def main() -> None:
    phases = set(sys.argv[1:]) or PHASES
    print(interpreter.machine())
    with tempfile.TemporaryDirectory() as directory:
        store = os.environ.get("STORE", "pybernetes")
        with running_apiserver(Path(directory), store, with_accounts=True) as server:
            account = {"metadata": {"name": "default"}}
            server.request("POST", "/api/v1/namespaces/default/serviceaccounts", account)
            uvloop.run(measure(server, phases))


if __name__ == "__main__":
    main()
