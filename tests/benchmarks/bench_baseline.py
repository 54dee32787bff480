"""Compare this checkout with another one, and its start with that of envtest.

Run: .venv/bin/python tests/benchmarks/bench_baseline.py --baseline CHECKOUT [--only up pytest]

The other checkout needs its own .venv (`make setup`). The two take turns, after a warm-up that
compiles their bytecode. Each cluster is new, and has one store and one node. `memory` needs root,
and `envtest` needs etcd and kube-apiserver, but no baseline.
"""

import argparse
import os
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

import orjson
import ratios
import uvloop
from bench_apiserver import process_tree
from bench_cluster import duration_s
from bench_controllers import NAMESPACES
from bench_envtest import CONFIG_MAPS, first_object
from bench_kube_apiserver import create_pods
from bench_machines import MIB, PAGE_BYTES, resident_pages
from control_plane import BIN
from control_plane import running as running_plane
from controller_load import SETTLE_S, create_namespaces, delete_namespaces

from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import plan, run_dir
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import client_ssl_context
from tests.support import interpreter
from tests.support.local_cluster import LocalCluster, run, running
from tests.support.paths import ROOT

IDLE_S = 2.0
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
TEST = f"def test_apply(pyb):\n    pyb.apply({CONFIG_MAP})\n    assert pyb.get('configmap', 'a')\n"

Measure = Callable[[], float]


@contextmanager
def new_cluster(programs: Path) -> Iterator[tuple[LocalCluster, float]]:
    """Run a cluster; also yield the time at which its start began."""
    with tempfile.TemporaryDirectory() as directory:
        started_s = time.perf_counter()
        with running(
            LocalCluster(Path(directory, "c"), program=programs / "pybernetes")
        ) as cluster:
            yield cluster, started_s


def up_s(programs: Path) -> float:
    with new_cluster(programs) as (_, started_s):
        return time.perf_counter() - started_s


def idle_mib(programs: Path) -> float:
    """Count physical pages: PSS would favour the libraries that this process also maps."""
    assert os.geteuid() == 0, "only root can read page frame numbers"
    with new_cluster(programs) as (cluster, _):
        time.sleep(IDLE_S)
        pids = process_tree(run_dir.locked_by(cluster.data_dir / "run"))
        pages = set().union(*(resident_pages(Path(f"/proc/{pid}")) for pid in pids))
        return len(pages) * PAGE_BYTES / MIB


def pytest_s(programs: Path) -> float:
    with tempfile.TemporaryDirectory() as directory:
        test = Path(directory, "test_one.py")
        test.write_text(TEST)
        return duration_s(lambda: run(programs / "pytest", f"--basetemp={directory}/t", test))


def namespaces_s(programs: Path) -> float:
    async def delete(cluster: LocalCluster) -> float:
        apiserver = next(each for each in plan.processes(cluster.spec) if each.name == "apiserver")
        async with (
            dial(apiserver.health, cluster.admin) as channel,
            cluster.components() as components,
        ):
            client = ObjectsClient(channel, field_manager="bench")
            names = await create_namespaces(client, NAMESPACES)
            await components.settle(SETTLE_S)
            return await delete_namespaces(client, names)

    with new_cluster(programs) as (cluster, _):
        return uvloop.run(delete(cluster))


def create_us(programs: Path) -> float:
    with running_plane(programs=programs) as plane:
        bench = plane.bench()
        uvloop.run(create_pods(bench, 200))  # warm-up
        return uvloop.run(create_pods(bench)).apiserver_us


def first_object_s() -> float:
    with new_cluster(BIN) as (cluster, started_s):
        context = client_ssl_context(cluster.admin)
        with closing(HTTPSConnection("127.0.0.1", cluster.api_port, context=context)) as client:
            headers = {"Content-Type": "application/json"}
            client.request("POST", CONFIG_MAPS, orjson.dumps(CONFIG_MAP), headers)
            assert client.getresponse().status == 201
            return time.perf_counter() - started_s


def envtest_first_object_s(kube_apiserver: str) -> float:
    return first_object(Path("etcd"), Path(kube_apiserver))[0]


PARTS = {
    "create": ("API server CPU to create a unique pod", create_us, 0.7),
    "namespaces": (f"time to delete {NAMESPACES:,} namespaces", namespaces_s, 0.15),
    "up": ("time of pybernetes up", up_s, 0.6),
    "memory": ("memory of an idle cluster", idle_mib, 0.8),
    "pytest": ("time of a pytest run with one pyb test", pytest_s, 0.55),
}
"""Each part's title, measurement and target ratio."""


def compare(
    title: str, peer: str, ours: Measure, theirs: Measure, rounds: int, target: float | None = None
) -> None:
    pairs = [(ours(), theirs()) for _ in range(rounds)]
    own, other = map(statistics.median, zip(*pairs, strict=True))
    print(f"{title}: ours {own:.2f}, {peer} {other:.2f}")
    values = [own / other for own, other in pairs]
    ratios.record(title, peer, values, higher_is_better=False, target=target)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    names = [*PARTS, "envtest"]
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    parser.add_argument("--baseline", type=Path, metavar="CHECKOUT")
    parser.add_argument("--kube-apiserver", default="kube-apiserver", metavar="FILE")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    parts = [PARTS[name] for name in arguments.only if name in PARTS]
    if parts and not (arguments.baseline and (arguments.baseline / ".venv/bin/pytest").exists()):
        parser.error("--baseline must name a checkout in which `make setup` has run")
    if "envtest" in arguments.only and not all(
        map(shutil.which, ("etcd", arguments.kube_apiserver))
    ):
        parser.error("envtest needs etcd and kube-apiserver")
    # Both sides get complete bytecode, whatever their checkouts hold.
    os.environ.update(PYTHONDONTWRITEBYTECODE="", PYTHONPYCACHEPREFIX=str(ROOT / "dist/bytecode"))
    print(f"{interpreter.machine()}; figures are in seconds, MiB and microseconds of CPU")
    up_s(BIN)
    if parts:
        baseline = arguments.baseline.resolve() / ".venv/bin"
        commit = run("git", "-C", arguments.baseline, "rev-parse", "--short=7", "HEAD").strip()
        up_s(baseline)
        for programs in (BIN, baseline) if "pytest" in arguments.only else ():
            pytest_s(programs)
        for title, measure, target in parts:
            sides = partial(measure, BIN), partial(measure, baseline)
            compare(title, f"Pybernetes {commit}", *sides, arguments.rounds, target)
    if "envtest" in arguments.only:
        sides = first_object_s, partial(envtest_first_object_s, arguments.kube_apiserver)
        compare("time from nothing to a first object", "envtest", *sides, arguments.rounds)


if __name__ == "__main__":
    main()
