"""Restart of a store and an API server with much data, beside etcd and kube-apiserver.

Run: .venv/bin/python tests/benchmarks/bench_restart.py [--objects N ...] [--kube-apiserver FILE]
Objects have 10.5 KiB, so 100,000 are 1 GiB. Half are ConfigMaps and half are custom resources, with
one CRD per 500 objects. Both processes are killed and started together; the files stay in the page
cache. "Ready" is /readyz. "Listed" is when a list of every resource with a label selector has been
answered, for which a server must have read every object.
"""

import argparse
import asyncio
import shutil
import threading
import time
from contextlib import ExitStack
from typing import Any

import uvloop
from bench_apiserver import cpu_s
from control_plane import ControlPlane, running

from pybernetes.component.rpc.channel import dial
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd.rpc_pb2_grpc import KVStub
from tests.benchmarks.results import record, version
from tests.support import interpreter
from tests.support.apiserver_process import ADMIN
from tests.support.local_cluster import memory_mib

OBJECTS_PER_CRD = 500
DATA = {f"field-{number:03}": f"{number:03} " * 19 for number in range(100)}
GROUP = "bench.example.com"
TEMPLATE = "object-template"
WRITERS = 64
UNITS = {"ready": "s", "listed": "s", "CPU": "s", "memory": "MiB", "slowest /livez": "s"}


def crd(number: int) -> dict[str, Any]:
    data = {"type": "object", "properties": {key: {"type": "string"} for key in DATA}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"data": data}}}
    return {
        "metadata": {"name": f"things{number}.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"plural": f"things{number}", "kind": f"Thing{number}"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def fill(plane: ControlPlane, objects: int) -> list[str]:
    """Create one object of each resource, and copy it in the store; return their collections."""
    crds = max(1, objects // OBJECTS_PER_CRD)
    copies = {"/registry/configmaps/default/": objects // 2}
    collections = {"/api/v1/namespaces/default/configmaps": ("v1", "ConfigMap")}
    for number in range(crds):
        plane.until("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd(number))
        copies[f"/registry/{GROUP}/things{number}/default/"] = objects // 2 // crds
        path = f"/apis/{GROUP}/v1/namespaces/default/things{number}"
        collections[path] = (f"{GROUP}/v1", f"Thing{number}")
    for path, (api_version, kind) in collections.items():
        metadata = {"name": TEMPLATE, "labels": {"app": "bench"}}
        tree = {"apiVersion": api_version, "kind": kind, "metadata": metadata, "data": DATA}
        plane.until("POST", path, tree)
    plane.kill("apiserver")
    size = uvloop.run(copy(plane, copies))
    print(f"  {objects:,} objects, {size / 2**20:,.0f} MiB, {crds} CRDs", flush=True)
    return list(collections)


async def copy(plane: ControlPlane, copies: dict[str, int]) -> int:
    size = 0
    async with dial(f"127.0.0.1:{plane.store_port}", plane.certificates[ADMIN]) as channel:
        kv = KVStub(channel)
        for prefix, count in copies.items():
            response = await kv.Range(pb.RangeRequest(key=f"{prefix}{TEMPLATE}".encode()))
            value = response.kvs[0].value
            size += count * len(value)
            # names of equal length
            names = (b"object-%08d" % number for number in range(count - 1))

            async def write(prefix: str = prefix, value: bytes = value, names: Any = names) -> None:
                for name in names:
                    renamed = value.replace(TEMPLATE.encode(), name)
                    await kv.Put(pb.PutRequest(key=prefix.encode() + name, value=renamed))

            await asyncio.gather(*(write() for _ in range(WRITERS)))
    return size


def restart(plane: ControlPlane, paths: list[str]) -> dict[str, float]:
    started_s = time.monotonic()
    plane.start_store()
    plane.start_apiserver()
    plane.until("GET", "/readyz")
    ready_s = time.monotonic() - started_s
    done = threading.Event()
    latencies_s = [0.0]

    def probe() -> None:
        while not done.wait(0.1):
            sent_s = time.monotonic()
            plane.until("GET", "/livez")
            latencies_s.append(time.monotonic() - sent_s)

    prober = threading.Thread(target=probe)
    prober.start()
    try:
        for path in paths:
            response = plane.until("GET", f"{path}?labelSelector=app=other&resourceVersion=0")
            assert response["items"] == []
        listed_s = time.monotonic() - started_s
    finally:
        done.set()
        prober.join()
    plane.until("GET", f"{paths[-1]}/object-00000000")
    return {
        "ready": ready_s,
        "listed": listed_s,
        "CPU": plane.total(cpu_s),
        "memory": plane.total(memory_mib),
        "slowest /livez": max(latencies_s),
    }


def measure(objects: int, kube_apiserver: str, rounds: int) -> None:
    """Restart ours and, if given, the peer in turns. Only one of them runs at a time."""
    with ExitStack() as stack:
        sides: list[tuple[ControlPlane, list[str], list[dict[str, float]]]] = []
        for program in ("", kube_apiserver) if kube_apiserver else ("",):
            plane = stack.enter_context(running(program))
            sides.append((plane, fill(plane, objects), []))
            plane.stop_all()
        for _ in range(rounds):
            for plane, paths, runs in sides:
                runs.append(restart(plane, paths))
                plane.stop_all()
    peer = f"kube-apiserver {version(kube_apiserver)}" if kube_apiserver else ""
    for name, unit in UNITS.items():
        values = ([run[name] for run in runs] for *_, runs in sides)
        record(f"restart with {objects:,} objects: {name}", unit, *values, peer=peer)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--kube-apiserver", default=shutil.which("kube-apiserver") or "")
    parser.add_argument("--rounds", type=int, default=2, help="restarts of each side")
    arguments = parser.parse_args()
    print(interpreter.machine())
    if not (peer := shutil.which("etcd") and arguments.kube_apiserver):
        print("no comparison: it needs kube-apiserver and etcd")
    for objects in arguments.objects:
        measure(objects, peer or "", arguments.rounds)


if __name__ == "__main__":
    main()
