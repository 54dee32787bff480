"""Compare our API server and store with kube-apiserver and etcd: creates, watches and reads.

Run: make bench-api KUBE_APISERVER=FILE    (about 3 minutes)

Both pairs run at once and alternate under the same load generator, over TLS with an admin's client
certificate. Each figure is the median of the rounds, and each ratio is Pybernetes / Kubernetes.
"""

import argparse
import itertools
import os
import resource
import shutil
import statistics
from collections.abc import Awaitable, Callable
from dataclasses import astuple, dataclass
from functools import partial

import orjson
import uvloop
from bench_apiserver import PODS_PATH, WATCHERS, Bench, Result, for_seconds, request, unique_pod
from control_plane import ControlPlane, running
from http2_load import grpc_call, repeat, rest_get

from pybernetes.component.tls import client_ssl_context
from pybernetes.services.apiserver.servicers.descriptors import message_class
from tests.support import interpreter
from tests.support.apiserver_process import ADMIN

TURN_S = 2.0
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


async def watches(bench: Bench) -> Result:
    return await bench.watch(f"watched-{next(NUMBERS)}")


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
    targets: dict[str, float]
    """Target ratios by Result field: a minimum for rates, a maximum for costs."""


CLIENTS = (16, 64)
CASES = {
    "create": [
        Case(
            f"creates of unique {kind}, {n} clients",
            partial(creates, clients=n, kind=kind),
            {"per_s": 2.0},
        )
        for kind in CREATED
        for n in CLIENTS
    ],
    "watch": [Case(f"{WATCHERS:,} watchers", watches, {"apiserver_us": 0.7, "p99_ms": 1.0})],
    "get": [
        Case(f"gRPC Get to protobuf GET, {n} clients", partial(gets, clients=n), {"per_s": 3.0})
        for n in CLIENTS
    ],
}
FIGURES = {"per_s": "per second", "apiserver_us": "CPU per event", "p99_ms": "p99 latency"}


def median(results: list[Result]) -> Result:
    return Result(*map(statistics.median, zip(*map(astuple, results), strict=True)))


async def compare(case: Case, local: Bench, upstream: Bench, rounds: int) -> list[str]:
    """Print both sides' results; return one row for each target."""
    pairs = [(await case.run(local), await case.run(upstream)) for _ in range(rounds)]
    print(f"{case.title} (load average {os.getloadavg()[0]:.1f})")
    print(f"  ours   {median([own for own, _ in pairs])}")
    print(f"  theirs {median([peer for _, peer in pairs])}", flush=True)
    rows = []
    for figure, target in case.targets.items():
        ratios = [getattr(own, figure) / getattr(peer, figure) for own, peer in pairs]
        ratio = statistics.median(ratios)
        is_met = ratio >= target if figure == "per_s" else ratio <= target
        rows.append(
            f"{f'{case.title}: {FIGURES[figure]}':<62}{ratio:>5.2f}  "
            f"({min(ratios):.2f} to {max(ratios):.2f})  "
            f"target {target:.1f} {'met' if is_met else 'MISSED'}"
        )
    return rows


async def measure(cases: list[Case], local: Bench, upstream: Bench, rounds: int) -> None:
    for bench in (local, upstream):
        bench.server.add_namespace("default")
        bench.server.request("POST", PODS_PATH, unique_pod(0))
        await creates(bench, 4)  # warm up both control planes
    rows = [row for case in cases for row in await compare(case, local, upstream, rounds)]
    print("\nours / kube-apiserver", *rows, sep="\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kube-apiserver", default="kube-apiserver", metavar="FILE")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    peer = shutil.which(arguments.kube_apiserver)
    if peer is None:
        parser.exit(2, f"{arguments.kube_apiserver} not found: set KUBE_APISERVER to its binary\n")
    if shutil.which("etcd") is None:
        parser.exit(2, "etcd not found in PATH: install it (Debian: etcd-server)\n")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # a socket per watcher
    print(interpreter.machine())
    with running() as local, running(peer) as upstream:
        benches = [
            Bench(each, client_ssl_context(each.certificates[ADMIN])) for each in (local, upstream)
        ]
        cases = [case for name in arguments.only for case in CASES[name]]
        uvloop.run(measure(cases, *benches, rounds=arguments.rounds))


if __name__ == "__main__":
    main()
