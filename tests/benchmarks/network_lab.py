"""Shared by the network benchmarks: a real cluster in a private network namespace, and rounds.

The measured server has the last core to itself. Clients and backends share the first core.
"""

import json
import os
import re
import socket
import ssl
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from tests.support.local_cluster import PYBERNETES, LocalCluster, run, running
from tests.support.own_network import own_network

CORES = sorted(os.sched_getaffinity(0))
LOAD_CORE = CORES[0]
SERVER_CORE = CORES[-1]
WAIT_S = 60.0
POLL_S = 0.005


class Pod(NamedTuple):
    """An idle pod. Host programs run in its network namespace."""

    address: str
    pid: int

    def command(self, *command: str | Path) -> list[str | Path]:
        return ["nsenter", f"-t{self.pid}", "-n", "taskset", "-c", str(LOAD_CORE), *command]


class Sample(NamedTuple):
    """The measurement of one server in one round."""

    per_s: float
    cpu_s: float
    """The server's CPU time per operation."""


class Lab:
    """The cluster, and the programs that run beside it."""

    def __init__(self, cluster: LocalCluster, directory: Path, stack: ExitStack) -> None:
        self.cluster = cluster
        self.spec = spec = cluster.spec
        self.directory = directory
        self.proxy_pid: int = cluster.processes()["proxy"]["pid"]
        self._stack = stack
        tls = ssl.create_default_context(cafile=spec.pki / "ca.crt")
        tls.load_cert_chain(spec.pki / "admin.crt", spec.pki / "admin.key")
        api = HTTPSConnection(spec.api_address, spec.api_port, context=tls, timeout=WAIT_S)
        self._api = stack.enter_context(closing(api))
        self.pin_proxy([SERVER_CORE])

    def pin_proxy(self, cores: list[int]) -> None:
        for thread in Path(f"/proc/{self.proxy_pid}/task").iterdir():
            os.sched_setaffinity(int(thread.name), cores)

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Send an API request that must succeed. A PATCH is a merge patch."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self._api.request(method, path, body and json.dumps(body), {"Content-Type": kind})
        response = self._api.getresponse()
        document = json.loads(response.read())
        assert response.status < 300, document
        return document

    def pod(self, name: str) -> Pod:
        """Start a pod with the label `app: NAME`."""
        marker = f"{self.spec.bridge}-{name}"
        command = ["sh", "-c", "sleep infinity; :", marker]
        spec = {
            "containers": [{"name": "main", "image": "shell:1", "command": command}],
            "terminationGracePeriodSeconds": 0,
        }
        pods = "/api/v1/namespaces/default/pods"
        pod = {"metadata": {"name": name, "labels": {"app": name}}, "spec": spec}
        self.request("POST", pods, pod)
        until(lambda: self.request("GET", f"{pods}/{name}")["status"]["phase"] == "Running")
        return Pod(self.request("GET", f"{pods}/{name}")["status"]["podIP"], _pid_of(marker))

    def service(self, name: str, app: str, *ports: int) -> str:
        """Create a Service and return its ClusterIP."""
        spec = {"selector": {"app": app}, "ports": [{"name": f"p{p}", "port": p} for p in ports]}
        service = {"metadata": {"name": name}, "spec": spec}
        created = self.request("POST", "/api/v1/namespaces/default/services", service)
        return str(created["spec"]["clusterIP"])

    def file(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text)
        return path

    def start(self, *command: str | Path, pod: Pod | None = None, is_pinned: bool = True) -> int:
        """Run a backend in a pod, or else a measured server on the host. Return its pid."""
        pinned = pod.command(*command) if pod else ["taskset", "-c", str(SERVER_CORE), *command]
        process = subprocess.Popen(pinned if is_pinned else command, stdout=subprocess.DEVNULL)
        self._stack.callback(process.wait)
        self._stack.callback(process.terminate)
        return process.pid


@contextmanager
def lab(program: Path = PYBERNETES, **variables: str) -> Iterator[Lab]:
    """Run a cluster in a network namespace that has no route out. Needs root.

    `variables` are the environment of `up`.
    """
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(own_network())
        run("ip", "link", "set", "lo", "up")
        # Without this, closed connections use up the ephemeral ports within seconds.
        Path("/proc/sys/net/ipv4/tcp_tw_reuse").write_text("1")
        cluster = LocalCluster(directory / "cluster", program=program)
        with patch.dict(os.environ, variables):
            stack.enter_context(running(cluster))
        yield Lab(cluster, directory, stack)


def until(is_done: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while not is_done():
        assert time.monotonic() < deadline_s, "timed out"
        time.sleep(POLL_S)


def is_listening(address: str, port: int) -> bool:
    with socket.socket() as sock:
        sock.settimeout(WAIT_S)
        return sock.connect_ex((address, port)) == 0


def cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock ID of clock_getcpuclockid(3)


def wrk(client: Pod, url: str, seconds: int, *flags: str) -> int:
    """Return the number of HTTP requests that wrk completed. All must succeed."""
    output = run(*client.command("wrk", "-t1", "-c32", f"-d{seconds}s", *flags, url))
    match = re.search(r"(\d+) requests in", output)
    assert match, output
    assert not re.search("Non-2xx|Socket errors", output), output
    return int(match[1])


def measure(pid: int, load: Callable[[], float]) -> Sample:
    """Run a load, which returns its number of operations, against the server with that pid."""
    started_s = time.perf_counter()
    used_s = cpu_s(pid)
    count = load()
    return Sample(count / (time.perf_counter() - started_s), (cpu_s(pid) - used_s) / count)


def compare(
    title: str, servers: Mapping[str, Callable[[], Sample]], rounds: int
) -> list[list[float]]:
    """Print the medians of alternating rounds, and of the first server's ratio to the second.

    Return the rates of both in each round.
    """
    samples: dict[str, list[Sample]] = {name: [] for name in servers}
    for number in range(rounds):
        for name in list(servers)[:: -1 if number % 2 else 1]:
            samples[name].append(servers[name]())
    print(title)
    for name, measurements in samples.items():
        per_s, each_s = map(statistics.median, zip(*measurements, strict=True))
        print(f"  {name:12}{per_s:12,.0f} /s{each_s * 1e6:10.1f} us of CPU each")
    if len(samples) != 2:
        return []
    pairs = list(zip(*samples.values(), strict=True))
    by_rate = [own.per_s / peer.per_s for own, peer in pairs]
    by_cpu = statistics.median(peer.cpu_s / own.cpu_s for own, peer in pairs)
    median = statistics.median(by_rate)
    print(f"  {'ratio':12}{median:12.2f}   {by_cpu:10.2f} per CPU second", flush=True)
    return [[each.per_s for each in side] for side in samples.values()]


def _pid_of(marker: str) -> int:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # the process has exited
            words = path.read_bytes().split(b"\0")
            if words[0] == b"sh" and marker.encode() in words:
                return int(path.parent.name)
    raise LookupError(f"no process has the argument {marker}")
