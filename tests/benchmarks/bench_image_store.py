"""Benchmark loading a 1 GB image against `docker load`, and a second cluster with that image.

Run: .venv/bin/python tests/benchmarks/bench_image_store.py    (as root; takes about 2 minutes)

Starts a Docker engine of its own. Needs dockerd, docker, kubectl and busybox, and 5 GB of disk.
"""

import argparse
import json
import os
import random
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from pybernetes.engine.host import usage
from pybernetes.engine.images.location import VARIABLE
from tests.benchmarks.results import record_cluster, version
from tests.support import interpreter
from tests.support.image_layers import Entry, archive, busybox, folder, layer
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.waiting import until

NAME = "localhost/large:1"
LAYERS = ((300, 8_000), (450, 10_000), (200, 20_000), (50, 2_000))
"""Megabytes and files of typical layers: base, language runtime, packages and application."""
FILES_PER_DIRECTORY = 20
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "large"},
    "spec": {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "image": NAME}]},
}


def entries(number: int, size_mb: int, count: int) -> Iterator[Entry]:
    """Yield a layer's files, most of them small and a few large."""
    generator = random.Random(number)
    weights = [generator.lognormvariate(0, 2) for _ in range(count)]
    scale = size_mb * 1e6 / sum(weights)
    yield folder(f"layer-{number}")
    for index, weight in enumerate(weights):
        directory = f"layer-{number}/package-{index // FILES_PER_DIRECTORY}"
        if index % FILES_PER_DIRECTORY == 0:
            yield folder(directory)
        yield Entry(f"{directory}/file-{index}", generator.randbytes(round(weight * scale)))


def write_archive(path: Path) -> None:
    layers = [layer(*entries(number, *each)) for number, each in enumerate(LAYERS)]
    path.write_bytes(archive(NAME, busybox(), *layers, Cmd=["/bin/sleep", "900"]))


@contextmanager
def engine(directory: Path) -> Iterator[tuple[str, ...]]:
    """Run dockerd apart from the host's engine and containerd; yield its client's command."""
    docker = ("docker", f"--host=unix://{directory}/docker.sock")
    (settings := directory / "daemon.json").write_text("{}")
    command = (
        *("unshare", "--mount", "--net", "sh", "-c", 'mount -t tmpfs run /run && exec "$@"', "sh"),
        "dockerd",
        docker[1],
        f"--data-root={directory}/docker",
        f"--config-file={settings}",
        "--bridge=none",
        "--iptables=false",
    )
    with (
        (directory / "dockerd.log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as process,
    ):
        try:
            until(lambda: subprocess.run((*docker, "info"), capture_output=True).returncode, 0)
            yield docker
        finally:
            process.terminate()


def docker_load_s(docker: tuple[str, ...], path: Path) -> float:
    os.sync()
    started_s = time.perf_counter()
    run(*docker, "load", "--quiet", "--input", path)
    elapsed_s = time.perf_counter() - started_s
    run(*docker, "image", "rm", NAME)
    return elapsed_s


def until_running_s(cluster: LocalCluster, path: Path) -> tuple[float, float, float]:
    """Return how long `up`, the load and the start of a pod take."""
    os.sync()
    started_s = time.perf_counter()
    cluster.up()
    up_s = time.perf_counter()
    run(PYBERNETES, "load", f"--data-dir={cluster.data_dir}", path)
    loaded_s = time.perf_counter()
    cluster.kubectl("create", "--validate=false", "-f", "-", stdin=json.dumps(POD))
    cluster.kubectl("wait", "--for=condition=Ready", "pod/large")
    return up_s - started_s, loaded_s - up_s, time.perf_counter() - loaded_s


def two_clusters(scratch: Path, path: Path) -> Iterator[tuple[str, float]]:
    """Yield the measurements of two clusters that share a new image store."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=scratch)))
        os.environ[VARIABLE] = str(directory / "images")
        for name in ("first", "second"):
            cluster = LocalCluster(directory / name, loads_shell=False)
            stack.callback(cluster.down, purge=True)
            before = usage.of_directory(directory).bytes
            up_s, load_s, pod_s = until_running_s(cluster, path)
            print(f"{name}: up {up_s:.2f} s, load {load_s:.2f} s, pod {pod_s:.2f} s", flush=True)
            yield f"{name} load", load_s
            yield f"{name} total", up_s + load_s + pod_s
            yield f"{name} disk", (usage.of_directory(directory).bytes - before) / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    values = defaultdict(list)
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as name, engine(scratch := Path(name)) as docker:
        write_archive(path := scratch / "image.tar")
        for _ in range(rounds):
            for title, value in two_clusters(scratch, path):
                values[title].append(value)
            values["docker"].append(docker_load_s(docker, path))
    peer = f"Docker {version('dockerd')}"
    record_cluster(
        "first load of a 1 GB image", "s", values["first load"], values["docker"], peer=peer
    )
    for title, key in (("until its pod runs", "total"), ("load", "load")):
        ours = values[f"second {key}"]
        theirs = values[f"first {key}"]
        record_cluster(
            f"a second cluster with it: {title}", "s", ours, theirs, peer="the first cluster"
        )
    record_cluster("a second cluster with it: more disk", "MB", values["second disk"])


if __name__ == "__main__":
    main()
