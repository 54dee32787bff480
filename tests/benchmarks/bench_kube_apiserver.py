"""Compare our API server and store with kube-apiserver and etcd: writes, watches and reads.

Run: make bench-api KUBE_APISERVER=FILE    (about 3 minutes)

Both pairs run at once and alternate under the same load generator, over TLS with an admin's client
certificate. Each figure is the median of the rounds, and each ratio is Pybernetes / Kubernetes.
`--worker-cost` instead compares our API server with one worker and with two.
"""

import argparse
import itertools
import os
import resource
import shutil
import statistics
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import astuple, dataclass
from functools import partial
from pathlib import Path

import orjson
import uvloop
from bench_apiserver import (
    PODS_PATH,
    WATCHERS,
    Bench,
    Result,
    for_seconds,
    process_tree,
    request,
    unique_pod,
)
from control_plane import ControlPlane, running
from http2_load import grpc_call, repeat, rest_get

from pybernetes.services.apiserver.servicers.descriptors import message_class
from tests.benchmarks.results import compare_with_baseline, record, version
from tests.support import interpreter
from tests.support.api_session import APPLY, MERGE
from tests.support.local_cluster import memory_mib

TURN_S = 2.0
CLIENTS = (16, 64)
PODS_PER_CLIENT = 8
EVENTS = 50
NUMBERS = itertools.count(1)


def unique_config_map(number: int) -> bytes:
    data = {f"key-{number}-{each}": f"{number:0100}" for each in range(10)}
    return orjson.dumps({"metadata": {"name": f"unique-{number}"}, "data": data})


CREATED = {
    "pods": (PODS_PATH, unique_pod),
    "ConfigMaps": ("/api/v1/namespaces/default/configmaps", unique_config_map),
}


async def creates(bench: Bench, clients: int, kind: str = "pods") -> Result:
    path, body = CREATED[kind]
    requests = (request("POST", path, body(number)) for number in NUMBERS)
    return await bench.run(clients, lambda _: for_seconds(TURN_S, requests))


def merge_patch(path: str, _: bytes) -> Callable[[int], bytes]:
    body = b'{"metadata":{"labels":{"revision":"%d"}}}'
    return lambda number: request("PATCH", path, body % number, kind=MERGE)


def status_update(path: str, manifest: bytes) -> Callable[[int], bytes]:
    """Put the whole pod, as UpdateStatus of client-go does, but without a resourceVersion."""
    pod = orjson.loads(manifest)
    since = "2026-01-01T00:00:00Z"
    pod["status"] = {
        "phase": "Running",
        "conditions": [
            {"type": each, "status": "True", "lastTransitionTime": since}
            for each in ("PodScheduled", "Initialized", "ContainersReady", "Ready")
        ],
        "containerStatuses": [
            {"name": each["name"], "image": each["image"], "containerID": "containerd://%d"}
            | {"ready": True, "state": {"running": {"startedAt": since}}}
            for each in pod["spec"]["containers"]
        ],
    }
    body = orjson.dumps(pod)
    return lambda number: request("PUT", f"{path}/status", body % (number, number))


def apply(path: str, manifest: bytes) -> Callable[[int], bytes]:
    """Apply the whole manifest with a new annotation value."""
    body = manifest.replace(b"f" * 64, b"%064d")
    return lambda number: request("PATCH", f"{path}?fieldManager=bench", body % number, kind=APPLY)


async def updates(bench: Bench, change: Callable[[str, bytes], Callable[[int], bytes]]) -> Result:
    """Let each client change its own unique pods in turn."""
    clients = CLIENTS[0]
    numbers = itertools.islice(NUMBERS, clients * PODS_PER_CLIENT)
    pods = [(f"{PODS_PATH}/unique-{number}", unique_pod(number)) for number in numbers]
    first = (apply(*pod)(0) for pod in pods)
    await bench.run(clients, lambda _: first)
    changes = [change(*pod) for pod in pods]
    counter = itertools.count(1)

    def requests(client: int) -> Iterator[bytes]:
        for each in for_seconds(TURN_S, itertools.cycle(changes[client::clients])):
            yield each(next(counter))

    def revision() -> int:
        _, listed = bench.server.request("GET", "/api/v1/namespaces")
        return int(listed["metadata"]["resourceVersion"])

    before = revision()
    result = await bench.run(clients, requests)
    assert revision() - before >= next(counter) - 1, "a request did not change its pod"
    return result


UPDATES = {
    "merge patches": merge_patch,
    "status updates": status_update,
    "server-side applies": apply,
}


async def watches(bench: Bench) -> Result:
    return await bench.watch(f"watched-{next(NUMBERS)}", EVENTS)


async def gets(bench: Bench, clients: int) -> Result:
    """Consistent reads of one pod in protobuf: typed gRPC from Pybernetes, REST from
    kube-apiserver.
    """
    if isinstance(bench.server, ControlPlane) and bench.server.kube_apiserver:
        read = rest_get(f"{PODS_PATH}/unique-0", "application/vnd.kubernetes.protobuf")
    else:
        message = message_class("kube.rpc.v1.GetRequest")(namespace="default", name="unique-0")
        read = grpc_call("/kube.core.v1.Pods/Get", message.SerializeToString())
    return await repeat(bench, read, b"registry.example.com/sidecar", clients, TURN_S)


@dataclass
class Case:
    title: str
    run: Callable[[Bench], Awaitable[Result]]
    figures: tuple[str, ...] = ("per_s",)
    """Fields of Result."""


CASES = {
    "create": [
        Case(f"creates of unique {kind}, {n} clients", partial(creates, clients=n, kind=kind))
        for kind in CREATED
        for n in CLIENTS
    ],
    "update": [
        Case(f"{title}, {CLIENTS[0]} clients", partial(updates, change=change))
        for title, change in UPDATES.items()
    ],
    "watch": [Case(f"{WATCHERS:,} watchers", watches, ("apiserver_us", "p99_ms"))],
    "get": [Case(f"gets, {n} clients", partial(gets, clients=n)) for n in CLIENTS],
}
FIGURES = {
    "per_s": ("", "/s"),
    "apiserver_us": (": CPU per event", "µs"),
    "p99_ms": (": p99 latency", "ms"),
}
Report = Callable[..., None]


def median(results: list[Result]) -> Result:
    return Result(*map(statistics.median, zip(*map(astuple, results), strict=True)))


async def compare(case: Case, local: Bench, upstream: Bench, rounds: int, report: Report) -> None:
    pairs = [(await case.run(local), await case.run(upstream)) for _ in range(rounds)]
    print(f"{case.title} (load average {os.getloadavg()[0]:.1f})")
    print(f"  ours   {median([own for own, _ in pairs])}")
    print(f"  theirs {median([peer for _, peer in pairs])}", flush=True)
    for figure in case.figures:
        suffix, unit = FIGURES[figure]
        sides = ([getattr(each, figure) for each in side] for side in zip(*pairs, strict=True))
        report(case.title + suffix, unit, *sides)


async def measure(
    cases: list[Case], local: Bench, upstream: Bench, rounds: int, report: Report
) -> None:
    for bench in (local, upstream):
        bench.server.request("POST", PODS_PATH, unique_pod(0))
        await creates(bench, 4)  # warm up both control planes
    for case in cases:
        await compare(case, local, upstream, rounds, report)


async def create_pods(bench: Bench, count: int = 1_500) -> Result:
    """Create a fixed number of unique pods, so that servers that are compared hold as many.

    Only every second connection sends, so that a second worker does nothing but follow the store.
    """
    requests = (request("POST", PODS_PATH, unique_pod(next(NUMBERS))) for _ in range(count))
    return await bench.run(2 * CLIENTS[0], lambda number: iter(()) if number % 2 else requests)


def worker_cost(rounds: int) -> None:
    with running() as one, running(workers=2) as two:
        benches = {"1 worker ": one.bench(), "2 workers": two.bench()}

        def memory(title: str) -> None:
            pids = [process_tree(each.pid("apiserver")) for each in (one, two)]
            first, second = (sum(map(memory_mib, each)) for each in pids)
            record(f"one worker, {title}", "MiB", [first])
            record(f"each further worker, {title}", "MiB", [second - first])

        memory("idle")
        runs = [
            [uvloop.run(create_pods(each)) for each in benches.values()] for _ in range(1 + rounds)
        ]
        memory(f"with {next(NUMBERS) // 2:,} pods")
    runs = runs[1:]  # the first round is a warm-up
    for index, title in enumerate(benches):
        print(title, median([run[index] for run in runs]))
    for name in ("apiserver_us", "store_us"):
        more = sorted(round(getattr(two, name) - getattr(one, name)) for one, two in runs)
        print(f"a further worker, for each create: {name} {statistics.median(more):+.0f} {more}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kube-apiserver", default="kube-apiserver", metavar="FILE")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--workers", type=int, default=len(os.sched_getaffinity(0)))
    parser.add_argument("--worker-cost", action="store_true")
    parser.add_argument("--baseline", type=Path, metavar="CHECKOUT", help="replaces the peer")
    arguments = parser.parse_args()
    print(interpreter.machine())
    if arguments.worker_cost:
        worker_cost(arguments.rounds)
        return
    if arguments.baseline:
        other = running(workers=arguments.workers, programs=arguments.baseline / ".venv/bin")
        report: Report = compare_with_baseline
    elif (peer := shutil.which(arguments.kube_apiserver)) is None:
        parser.exit(2, f"{arguments.kube_apiserver} not found: set KUBE_APISERVER to its binary\n")
    elif shutil.which("etcd") is None:
        parser.exit(2, "etcd not found in PATH: install it (Debian: etcd-server)\n")
    else:
        other = running(peer)
        report = partial(record, peer=f"kube-apiserver {version(peer)}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # a socket per watcher
    with running(workers=arguments.workers) as local, other as upstream:
        cases = [case for name in arguments.only for case in CASES[name]]
        uvloop.run(measure(cases, local.bench(), upstream.bench(), arguments.rounds, report))


if __name__ == "__main__":
    main()
