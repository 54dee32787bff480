"""How long `pybernetes node` takes on a node with 50 pods, beside Docker with 50 containers.

Run as root: .venv/bin/python tests/benchmarks/bench_node_faults.py    (2 minutes)
It needs Docker, kubectl and busybox. A time lasts from a command's start until its exit, by when
the fault holds.
"""

import json
import os
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from pybernetes.testing.ports import free_port
from tests.support import interpreter
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, LocalCluster
from tests.support.waiting import until

PODS = 50
ROUNDS = 5
IMAGE = "localhost:1/bench-node-faults:1"
COMMAND = ["sh", "-c", "busybox httpd -p 8080; sleep 3600 & wait"]
DOCKER_VERBS = {"pause": ("pause", "unpause"), "stop": ("kill", "start")}
"""Docker's command for a fault, and for its end."""


def duration_s(*command: str | Path) -> float:
    started_s = time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return time.perf_counter() - started_s


def pod_list() -> str:
    container = {"name": "main", "image": IMAGE, "command": COMMAND}
    spec = {"nodeName": "node-2", "containers": [container]}
    pods = [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"pod-{number}"}, "spec": spec}
        for number in range(PODS)
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": pods})


def running_count(cluster: LocalCluster, restarts: int) -> int:
    statuses = (
        container
        for pod in cluster.kubectl_json("get", "pods")["items"]
        for container in pod["status"].get("containerStatuses", ())
    )
    return sum(status["ready"] and status["restartCount"] == restarts for status in statuses)


def measure_ours(directory: Path, image_file: Path) -> dict[str, list[float]]:
    cluster = LocalCluster(directory / "cluster")
    data_dir = f"--data-dir={cluster.data_dir}"
    flags = ("--runtime=process", "--nodes=2", f"--api-port={free_port()}")
    times_s = defaultdict(list)
    duration_s(PYBERNETES, "up", *flags, data_dir, f"--owner={os.getpid()}")
    try:
        duration_s(PYBERNETES, "load", image_file, data_dir)
        cluster.kubectl("create", "-f-", stdin=pod_list())
        for restarts in range(ROUNDS):
            until(lambda: running_count(cluster, restarts), PODS)  # noqa: B023 (called at once)
            for verb in ("isolate", "pause", "stop"):
                times_s[verb].append(duration_s(PYBERNETES, "node", verb, "node-2", data_dir))
                duration_s(PYBERNETES, "node", "heal", data_dir)
    finally:
        duration_s(PYBERNETES, "down", "--purge", data_dir)
    return times_s


def measure_docker(image_file: Path) -> dict[str, list[float]]:
    names = [f"bench-node-faults-{number}" for number in range(PODS)]
    times_s = defaultdict(list)
    duration_s("docker", "load", "--input", image_file)
    try:
        for name in names:
            duration_s("docker", "run", "-d", "--network=none", f"--name={name}", IMAGE, *COMMAND)
        for _ in range(ROUNDS):
            for verb, (begin, end) in DOCKER_VERBS.items():
                times_s[verb].append(duration_s("docker", begin, *names))
                duration_s("docker", end, *names)
    finally:
        subprocess.run(("docker", "rm", "--force", *names), capture_output=True, check=False)
        duration_s("docker", "rmi", IMAGE)
    return times_s


def main() -> None:
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as name:
        image_file = Path(name, "image.tar")
        image_file.write_bytes(archive(IMAGE, busybox(), Env=["PATH=/bin"]))
        ours = measure_ours(Path(name), image_file)
        docker = measure_docker(image_file)
    for verb, times_s in ours.items():
        median_s = statistics.median(times_s)
        line = f"{verb}: p50 {median_s:.2f} s, worst {max(times_s):.2f} s"
        if verb in docker:
            ratio = median_s / statistics.median(docker[verb])
            line += f"; {ratio:.2f} of `docker {DOCKER_VERBS[verb][0]}`"
        print(line)


if __name__ == "__main__":
    main()
