"""Compare this checkout with another one, and its start with that of envtest.

Run: .venv/bin/python tests/benchmarks/bench_baseline.py --baseline CHECKOUT [--only up pytest]

The other checkout needs its own .venv (`make setup`). The two take turns, after a warm-up that
compiles their bytecode. Each cluster is new, and has one store and one node. `memory` and
`rootless` need root, and `envtest` needs etcd and kube-apiserver, but no baseline.
"""

import argparse
import os
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

import orjson
import uvloop
from bench_cluster import IDLE_S, duration_s, physical_mib
from bench_controllers import NAMESPACES
from bench_envtest import CONFIG_MAPS, first_object
from bench_kube_apiserver import create_pods
from control_plane import BIN
from control_plane import running as running_plane
from controller_load import SETTLE_S, create_namespaces, delete_namespaces

from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import plan
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import client_ssl_context
from pybernetes.pytest import Clusters, Pyb
from tests.benchmarks.results import compare_with_baseline, record
from tests.support import interpreter
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import LocalCluster, run, running
from tests.support.paths import ROOT
from tests.support.rootless_user import rootless_user

ROOTLESS_PODS = 30
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
TEST = f"def test_apply(pyb):\n    pyb.apply({CONFIG_MAP})\n    assert pyb.get('configmap', 'a')\n"


@contextmanager
def new_cluster(programs: Path) -> Iterator[tuple[LocalCluster, float]]:
    """Run a cluster; also yield the time at which its start began."""
    with tempfile.TemporaryDirectory() as directory:
        started_s = time.perf_counter()
        program = programs / "pybernetes"
        cluster = LocalCluster(Path(directory, "c"), program=program, loads_shell=False)
        with running(cluster):
            yield cluster, started_s


def up_s(programs: Path) -> float:
    with new_cluster(programs) as (_, started_s):
        return time.perf_counter() - started_s


def idle_mib(programs: Path) -> float:
    with new_cluster(programs) as (cluster, _):
        time.sleep(IDLE_S)
        return physical_mib(cluster)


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


def rootless_pod_ms(programs: Path) -> float:
    """Return the median time from the creation of a pod with a volume until it has succeeded."""
    container = {"name": "main", "image": "app:1", "command": ["/bin/true"]}
    container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    spec = {"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]}
    spec |= {"restartPolicy": "Never", "securityContext": {"runAsUser": 1000}}

    def run_pod(pyb: Pyb, name: str) -> None:
        pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        pyb.wait("pod", name, "jsonpath={.status.phase}=Succeeded")

    with rootless_user() as user, closing(Clusters(user.home)) as clusters:
        user.program = programs / "pybernetes"
        user.up("--full")
        user.load(archive("app:1", busybox()))
        pyb = clusters.existing(user.spec.kubeconfig).namespace()
        times_s = []
        for number in range(ROOTLESS_PODS):
            times_s.append(duration_s(partial(run_pod, pyb, f"pod-{number}")))
            pyb.settle()
    return statistics.median(times_s) * 1e3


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
    "create": ("API server CPU to create a unique pod", create_us, "µs"),
    "namespaces": (f"time to delete {NAMESPACES:,} namespaces", namespaces_s, "s"),
    "rootless": ("start of a rootless pod", rootless_pod_ms, "ms"),
    "up": ("time of pybernetes up", up_s, "s"),
    "memory": ("memory of an idle cluster", idle_mib, "MiB"),
    "pytest": ("time of a pytest run with one pyb test", pytest_s, "s"),
}
"""Each part's title, measurement and unit."""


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
    print(interpreter.machine())
    up_s(BIN)
    if parts:
        baseline = arguments.baseline.resolve() / ".venv/bin"
        up_s(baseline)
        for programs in (BIN, baseline) if "pytest" in arguments.only else ():
            pytest_s(programs)
        for title, measure, unit in parts:
            pairs = [(measure(BIN), measure(baseline)) for _ in range(arguments.rounds)]
            compare_with_baseline(title, unit, *zip(*pairs, strict=True))
    if "envtest" in arguments.only:
        peer_s = partial(envtest_first_object_s, arguments.kube_apiserver)
        pairs = [(first_object_s(), peer_s()) for _ in range(arguments.rounds)]
        record("from nothing to a first object", "s", *zip(*pairs, strict=True), peer="envtest")


if __name__ == "__main__":
    main()
