"""The cost of NetworkPolicies: new connections with 1,000 of them, and one change among 5,000.

As root: python tests/benchmarks/bench_network_policy.py [connections] [changes]
"""

import argparse
import asyncio
import os
import resource
import shutil
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from network_lab import Lab, Sample, compare, cpu_s, is_listening, lab, until, wrk

from tests.benchmarks.results import record_cluster
from tests.support.network_policies import app

PODS_PER_NAMESPACE = 500
"""Few enough pods that their policies stay within the per-namespace quota."""
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
PODS = "/api/v1/namespaces/default/pods"
POLICY_COUNT = 1_000
FEW = 50
MANY = 5_000
CHANGES = 40
NGINX = """daemon off; master_process off; pid {directory}/nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
  access_log off;
  server {{ listen 80 backlog=4096; listen 81 backlog=4096; return 200 "ok"; }}
}}
"""
"""Direct connections use port 81, so that they do not collide with those of the proxy."""


def settle(running: Lab) -> None:
    async def wait() -> None:
        async with running.cluster.components() as components:
            await components.settle(300)

    asyncio.run(wait())


def spec(pods: Any, peer: Any, port: int) -> dict[str, Any]:
    ports = [{"port": port}]
    ingress = [{"from": [peer], "ports": ports}]
    egress = [{"to": [peer], "ports": ports}]
    return {"podSelector": pods, "ingress": ingress, "egress": egress}


def add_policy(
    running: Lab, name: str, pods: Any, peer: Any, port: int, namespace: str = "default"
) -> None:
    body = {"metadata": {"name": name}, "spec": spec(pods, peer, port)}
    running.request("POST", POLICIES.replace("default", namespace), body)


def connections(running: Lab, rounds: int, seconds: int) -> None:
    """Benchmark new connections; every policy isolates the client or the server, and only one
    allows them.
    """
    client = running.pod("client")
    server = running.pod("server")
    config = running.file("nginx.conf", NGINX.format(directory=running.directory))
    nginx = running.start("nginx", "-e", "stderr", "-c", config, pod=server)
    cluster_ip = running.service("server", "server", 80)
    has_policies = False
    until(lambda: is_listening(cluster_ip, 80))

    def sample(address: str, wants_policies: bool) -> Sample:
        nonlocal has_policies
        if wants_policies and not has_policies:
            for i in range(POLICY_COUNT - 2):
                block = {"ipBlock": {"cidr": f"10.{i // 250}.{i % 250}.0/24"}}
                peer = ({"podSelector": {}}, {"podSelector": app(f"p{i}")}, block)[i % 3]
                add_policy(running, f"n{i}", app(("client", "server")[i % 2]), peer, 1000 + i)
            for port in (80, 81):
                add_policy(running, f"port{port}", {}, {"podSelector": {}}, port)
        elif has_policies and not wants_policies:
            running.request("DELETE", POLICIES)
        has_policies = wants_policies
        settle(running)
        before_s = used_s()
        count = wrk(client, f"http://{address}/", seconds, "-H", "Connection: close")
        return Sample(count / seconds, (used_s() - before_s) / count)

    def used_s() -> float:
        """Return the CPU time used, including wrk's: the kernel charges packet filtering to the
        sender.
        """
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return cpu_s(running.proxy_pid) + cpu_s(nginx) + children.ru_utime + children.ru_stime

    targets = {"through a Service": cluster_ip, "pod to pod": f"{server.address}:81"}
    for title, address in targets.items():
        cases = {"policies": True, "none": False}
        samples = {name: partial(sample, address, enabled) for name, enabled in cases.items()}
        name = f"connection rate with {POLICY_COUNT:,} policies, {title}"
        pairs = zip(*compare(name, samples, rounds), strict=True)
        record_cluster(name, "%", [100 * filtered / plain for filtered, plain in pairs])
    running.request("DELETE", POLICIES)


def changes(running: Lab, rounds: int, seconds: int) -> None:
    """Benchmark policy changes, with one policy per pod and one that allows traffic within a
    namespace.
    """

    def costs_ms(change: Callable[[int], object]) -> list[float]:
        costs = []
        for number in range(CHANGES):
            before_s = cpu_s(running.proxy_pid)
            change(number)
            until(partial(is_idle, [before_s], before_s))
            costs.append(cpu_s(running.proxy_pid) - before_s)
        return [1000 * each for each in costs]

    def is_idle(readings: list[float], before_s: float) -> bool:
        readings.append(cpu_s(running.proxy_pid))
        return readings[-1] > before_s and readings[-6:] == readings[-1:] * 6

    def change_policy(number: int) -> None:
        changed = spec(app("p7"), {"podSelector": app(f"p{9 + number % 2}")}, 81 + number)
        running.request("PATCH", f"{POLICIES}/n7", {"spec": changed})

    def change_pod(number: int) -> None:
        running.request(
            "PATCH", f"{PODS}/p20", {"metadata": {"labels": {"app": f"p{21 - number % 2}"}}}
        )

    network = running.spec.pod_cidr.rsplit(".", 2)[0]
    print("the proxy's CPU for one change")
    for first, total in ((0, FEW), (FEW, MANY)):
        for i in range(first, total):
            namespace = f"n{i // PODS_PER_NAMESPACE}" if i >= PODS_PER_NAMESPACE else "default"
            pods = PODS.replace("default", namespace)
            if i % PODS_PER_NAMESPACE == 0:
                if i:
                    running.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
                    settle(running)
                add_policy(running, "shared", {}, {"podSelector": {}}, 443, namespace)
            pod_spec = {"schedulerName": "none", "containers": [{"name": "main", "image": "idle"}]}
            metadata = {"name": f"p{i}", "labels": {"app": f"p{i}"}}
            running.request("POST", pods, {"metadata": metadata, "spec": pod_spec})
            status = {"podIP": f"{network}.{100 + i // 250}.{2 + i % 250}"}
            running.request("PATCH", f"{pods}/p{i}/status", {"status": status})
            peer = {"podSelector": app(f"p{i + 1}")}
            add_policy(running, f"n{i}", app(f"p{i}"), peer, 80, namespace)
        settle(running)
        for name, change in (("policy", change_policy), ("pod", change_pod)):
            record_cluster(f"CPU for a changed {name} among {total:,}", "ms", costs_ms(change))


ROWS = {"connections": (connections, ("nginx", "wrk")), "changes": (changes, ())}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="length of one round")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    if os.geteuid() != 0 or not shutil.which("ip"):
        print("skipped: bench_network_policy.py needs root and iproute2", file=sys.stderr)
        return
    with lab() as running:
        for name, (row, programs) in ROWS.items():
            if arguments.rows and name not in arguments.rows:
                continue
            if missing := [each for each in programs if not shutil.which(each)]:
                print(f"{name}: skipped, not on the PATH: {', '.join(missing)}")
            else:
                row(running, arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
