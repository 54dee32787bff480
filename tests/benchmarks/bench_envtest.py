"""The start of `pybernetes envtest`'s programs, compared with etcd and kube-apiserver.

Run: .venv/bin/python tests/benchmarks/bench_envtest.py --kube-apiserver FILE [--etcd FILE]

Both sides are started with envtest's steps, and take turns after a warm-up.
"""

import argparse
import resource
import shutil
import tempfile
import time
from pathlib import Path

from control_plane import BIN

from tests.benchmarks.results import record, version
from tests.support import interpreter
from tests.support.envtest import Environment
from tests.support.local_cluster import run

CONFIG_MAP = {"metadata": {"name": "a"}}
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
NAMESPACE_POLL_S = 0.05


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def first_object(etcd: Path, apiserver: Path) -> tuple[float, float]:
    """Return the wall time and the CPU time until a ConfigMap is created."""
    cpu_before_s = children_cpu_s()
    with (
        tempfile.TemporaryDirectory() as directory,
        Environment(etcd, apiserver, Path(directory)) as plane,
    ):
        started_s = time.perf_counter()
        plane.start_etcd()
        plane.start_apiserver("--advertise-address=192.0.2.1")  # or it needs a default route
        while plane.request("GET", "/api/v1/namespaces/default")[0] == 404:
            time.sleep(NAMESPACE_POLL_S)
        assert plane.request("POST", CONFIG_MAPS, CONFIG_MAP)[0] == 201
        wall_s = time.perf_counter() - started_s
    return wall_s, children_cpu_s() - cpu_before_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--etcd", default="etcd", metavar="FILE")
    parser.add_argument("--kube-apiserver", default="kube-apiserver", metavar="FILE")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    theirs = Path(arguments.etcd), Path(arguments.kube_apiserver)
    if not all(map(shutil.which, theirs)):
        parser.error("needs etcd and kube-apiserver")
    release = version(theirs[1])
    minor = release.rpartition(".")[0]
    print(interpreter.machine())
    with tempfile.TemporaryDirectory() as directory:
        assets = Path(run(BIN / "pybernetes", "envtest", minor, "--bin-dir", directory).strip())
        sides = (assets / "etcd", assets / "kube-apiserver"), theirs
        _, *rounds = [[first_object(*each) for each in sides] for _ in range(1 + arguments.rounds)]
    for index, measure in enumerate(("time", "CPU")):
        pairs = [(own[index], other[index]) for own, other in rounds]
        title = f"envtest: {measure} to a first object"
        record(title, "s", *zip(*pairs, strict=True), peer=f"kube-apiserver {release}")


if __name__ == "__main__":
    main()
