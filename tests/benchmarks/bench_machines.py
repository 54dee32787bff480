"""A cluster of several machines: joining, idle memory, VXLAN, a rolling upgrade, and failover.

Needs root, ip, nft, kubectl, busybox, iperf3, etcd and etcdctl.
"""

import argparse
import asyncio
import json
import shutil
import socket
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import numpy

import pybernetes
from tests.benchmarks.network_lab import until
from tests.benchmarks.results import record_cluster, version
from tests.support.machines import clusters
from tests.support.machines.api import CONFIGMAPS, FAILURES, NODES, Api, connect
from tests.support.machines.chaos.workload import WEB, WEB_PORT, web
from tests.support.machines.ha_cluster import STORES, HaCluster
from tests.support.machines.lab import Lab, Machine
from tests.support.requirements import remedy, unmet

MIB = 1 << 20
PAGE_BYTES = 4096
WAIT_S = 60.0
POLL_S = 0.01
IDLE_S = 15.0
JOINS = 3
IPERF_S = 2
IPERF_ROUNDS = 5
NODE_PORT = 30_080
REQUEST_INTERVAL_S = 0.02
REQUEST_TIMEOUT_S = 2.0
WRITE_INTERVAL_S = 0.05
WRITE_TIMEOUT_S = 10.0
BEFORE_KILL_S = 1.0
AFTER_RESUMING_S = 1.0


def spread(values: list[float], unit: str) -> str:
    return f"median {statistics.median(values):.2f} {unit}, maximum {max(values):.2f} {unit}"


def report(name: str, figure: str) -> None:
    print(f"  {name:44}{figure}", flush=True)


@contextmanager
def new_lab() -> Iterator[Lab]:
    with tempfile.TemporaryDirectory() as directory, Lab(Path(directory)) as lab:
        try:
            yield lab
        except Exception:
            print(lab.logs(), file=sys.stderr)
            raise


# Joining.


async def join_s(first: Machine, machine: Machine, *role: str) -> float:
    """Return the time from the start of `join` until a watch sees the Node Ready."""
    token = first.pybernetes("token", "create", *role).strip()
    command = ("join", first.address, f"--token={token}", *role, clusters.RUNTIME)
    async with connect(first) as api, asyncio.TaskGroup() as tasks:
        revision = (await api.request(first, "GET", NODES))["metadata"]["resourceVersion"]
        started_s = time.monotonic()
        tasks.create_task(asyncio.to_thread(machine.pybernetes, *command))
        async for event in api.watch(first, NODES, revision, WAIT_S):
            node = event["object"]
            conditions = node["status"].get("conditions", ())
            true_conditions = [each["type"] for each in conditions if each["status"] == "True"]
            if node["metadata"]["name"] == machine.name and "Ready" in true_conditions:
                return time.monotonic() - started_s
    raise AssertionError(f"the watch ended before {machine.name} was Ready")


def joining() -> None:
    print("From the start of `pybernetes join` until the Node is Ready")
    with new_lab() as lab, lab.router.network():
        first = lab.add("first")
        clusters.form_cluster([first])
        for name, role, count in (("control-plane", ["--control-plane"], 2), ("worker", [], JOINS)):
            machines = [lab.add(f"{name}-{number}", number % 2) for number in range(count)]
            report(name, spread([asyncio.run(join_s(first, x, *role)) for x in machines], "s"))


# Memory.


def resident_pages(process: Path) -> set[int]:
    """Return the physical pages that a process has mapped (Linux, admin-guide/mm/pagemap)."""
    pages: set[int] = set()
    with (process / "pagemap").open("rb", buffering=0) as pagemap:
        for line in (process / "maps").read_text().splitlines():
            addresses, permissions = line.split()[:2]
            start, end = (int(each, 16) // PAGE_BYTES for each in addresses.split("-"))
            if permissions.startswith("r"):
                pagemap.seek(start * 8)
                entries = numpy.frombuffer(pagemap.read((end - start) * 8), numpy.uint64)
                pages.update((entries[entries >> 63 == 1] & ((1 << 55) - 1)).tolist())
    return pages


def memory(cluster: HaCluster) -> None:
    print(f"Memory of all processes of a machine without pods, after {IDLE_S:g} s")
    time.sleep(IDLE_S)
    by_role: dict[str, list[float]] = {"control plane": [], "worker": []}
    for machine in cluster.machines:
        processes = [machine.path(f"/proc/{pid}") for pid in machine.pids()]
        resident_bytes = len(set().union(*map(resident_pages, processes))) * PAGE_BYTES
        rollups = [(each / "smaps_rollup").read_text() for each in processes]
        pss = sum(int(each.partition("\nPss:")[2].split()[0]) for each in rollups) * 1024
        role = "control plane" if machine in cluster.control_plane else "worker"
        figure = (
            f"{resident_bytes / MIB:.0f} MiB; PSS {pss / MIB:.0f} MiB beside the other machines"
        )
        report(f"{machine.name}, {role}", figure)
        by_role[role].append(resident_bytes / MIB)
    for role, sizes in by_role.items():
        record_cluster(f"idle memory of a machine: {role}", "MiB", sizes)


# VXLAN.


class End(NamedTuple):
    """The location of an iperf3 client or server."""

    machine: Machine
    enter: tuple[str, ...]
    address: str


def gbit_per_s(client: End, server: End) -> float:
    serving = server.machine.start(*server.enter, "iperf3", "--server", "--one-off")
    until(lambda: server.machine.run(*server.enter, "ss", "-Hltn", "sport = 5201"))
    command = ("iperf3", "--json", f"--time={IPERF_S}", f"--client={server.address}")
    output = json.loads(client.machine.run(*client.enter, *command))
    serving.wait(WAIT_S)
    return output["end"]["sum_received"]["bits_per_second"] / 1e9


def pod_on(machine: Machine, through: Machine) -> End:
    name = f"iperf-{machine.name}"
    overrides = json.dumps({"spec": {"nodeName": machine.name}})
    image = f"--image={clusters.IMAGE}"
    through.kubectl("run", name, image, f"--overrides={overrides}", "--", "sleep", "86400")
    through.kubectl("wait", f"pod/{name}", "--for=condition=Ready")
    (pid,) = (
        pid
        for pid in machine.pids()
        if machine.path(f"/proc/{pid}/cmdline").read_text() == "sleep\x0086400\0"
    )
    address = through.kubectl_json("get", f"pod/{name}")["status"]["podIP"]
    return End(machine, ("nsenter", f"-t{pid}", "-n"), address)


def by_hand(machine: Machine, peer: Machine, own_index: int, other: int) -> tuple[End, End]:
    """Set up a manual VXLAN link; return a machine's end, and a namespace behind a bridge that uses
    it.
    """
    script = f"""
        echo 1 > /proc/sys/net/ipv4/ip_forward
        ip link add vx up type vxlan id 1 dstport 4789 remote {peer.address} dev lan
        ip address add 10.1.0.{own_index}/24 dev vx
        ip route add 10.2.{other}.0/24 via 10.1.0.{other}
        ip link add pods up type bridge
        ip address add 10.2.{own_index}.1/24 dev pods
        ip netns add pod
        ip link add pod0 mtu 1450 master pods up type veth peer eth0 mtu 1450 netns pod
        ip -n pod link set eth0 up
        ip -n pod address add 10.2.{own_index}.2/24 dev eth0
        ip -n pod route add default via 10.2.{own_index}.1
    """
    machine.run("sh", "-ec", script)
    behind = End(machine, ("nsenter", "--net=/run/netns/pod"), f"10.2.{own_index}.2")
    return End(machine, (), f"10.1.0.{own_index}"), behind


def vxlan(cluster: HaCluster) -> None:
    print("One TCP stream across the router")
    first, _, third = cluster.control_plane
    a = cluster.lab.add("by-hand-0", 0)
    b = cluster.lab.add("by-hand-1", 1)
    bare, bridged = zip(by_hand(a, b, 1, 2), by_hand(b, a, 2, 1), strict=True)
    pods = pod_on(first, first), pod_on(third, first)
    paths = {"between pods": pods, "VXLAN by hand": bare, "VXLAN by hand, with bridges": bridged}
    rates: dict[str, list[float]] = {name: [] for name in paths}
    for _ in range(IPERF_ROUNDS):
        for name, ends in paths.items():
            rates[name].append(gbit_per_s(*ends))
    for name, samples in rates.items():
        ratio = statistics.median(
            x / y for x, y in zip(rates["between pods"], samples, strict=True)
        )
        compared = "" if name == "between pods" else f"; pods reach {ratio:.2f} of it"
        report(name, f"{statistics.median(samples):.1f} Gbit/s{compared}")
    ours = rates["between pods"]
    bare_link = rates["VXLAN by hand"]
    record_cluster(
        "TCP between pods on two machines", "Gbit/s", ours, bare_link, peer="a bare VXLAN link"
    )


# A rolling upgrade.


def request(sock: socket.socket, address: tuple[str, int]) -> str:
    """Make an HTTP request on a new connection; return `ok`, or the error."""
    try:
        with sock, sock.makefile("rb") as response:
            sock.settimeout(REQUEST_TIMEOUT_S)
            sock.connect(address)
            sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return "ok" if f"\r\n\r\n{WEB}-".encode() in response.read() else "incomplete response"
    except OSError as error:
        return type(error).__name__


def keep_requesting(
    client: Machine, address: tuple[str, int], stop: threading.Event
) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    while not stop.wait(REQUEST_INTERVAL_S):
        outcomes[request(client.socket(), address)] += 1
    return outcomes


def upgrade(cluster: HaCluster) -> None:
    print("A rolling upgrade of all machines, with requests to a Deployment of three replicas")
    first = cluster.machines[0]
    outside = cluster.lab.add("outside")
    first.kubectl("create", "-f", "-", stdin=json.dumps(web()))
    ports = (f"--tcp=80:{WEB_PORT}", f"--node-port={NODE_PORT}")
    service = first.kubectl_json("create", "service", "nodeport", WEB, *ports)
    first.kubectl("rollout", "status", f"deployment/{WEB}")
    paths = {
        "ClusterIP": [(each, (service["spec"]["clusterIP"], 80)) for each in cluster.machines],
        "NodePort": [(outside, (each.address, NODE_PORT)) for each in cluster.machines],
    }
    for client, address in (*paths["ClusterIP"], *paths["NodePort"]):
        until(lambda c=client, a=address: request(c.socket(), a) == "ok")
    installed = cluster.lab.directory / "upgraded"
    shutil.copytree(Path(pybernetes.__file__).parent, installed / "pybernetes")
    stop = threading.Event()
    times_s = []
    with ThreadPoolExecutor(2 * len(cluster.machines)) as pool, ExitStack() as stack:
        stack.callback(stop.set)
        clients = {
            name: [pool.submit(keep_requesting, *each, stop) for each in group]
            for name, group in paths.items()
        }
        for machine in cluster.machines:
            machine.env["PYTHONPATH"], started_s = str(installed), time.monotonic()
            assert "package has changed" in machine.pybernetes("up")
            times_s.append(time.monotonic() - started_s)
        time.sleep(REQUEST_TIMEOUT_S)
    report("`pybernetes up` on a machine", spread(times_s, "s"))
    for name, group in clients.items():
        outcomes = sum((each.result() for each in group), Counter())
        total = outcomes.total()
        _ = outcomes.pop("ok", 0)
        report(f"failed requests, {name}", f"{outcomes.total()} of {total} {dict(outcomes) or ''}")


# Failover.


class Failover(NamedTuple):
    """The effect of one kill on the clients of the two surviving API servers."""

    pause_s: float
    slowest_s: float
    failed: int


class Writer:
    """An open-loop writer: starts a create at a fixed interval, even if earlier ones are still
    pending.
    """

    def __init__(self, api: Api, server: Machine) -> None:
        self._api = api
        self._server = server
        self.acknowledged: list[tuple[float, float]] = []
        """The (start, end) times of acknowledged writes, ordered by end time."""
        self.durations_s: list[float] = []

    async def run(self, stop: asyncio.Event) -> None:
        async with asyncio.TaskGroup() as tasks:
            while not stop.is_set():
                tasks.create_task(self._write())
                await asyncio.sleep(WRITE_INTERVAL_S)

    async def _write(self) -> None:
        started_s = time.monotonic()
        body = {"metadata": {"generateName": "write-"}}
        try:
            async with asyncio.timeout(WRITE_TIMEOUT_S):
                await self._api.request(self._server, "POST", CONFIGMAPS, body)
            self.acknowledged.append((started_s, time.monotonic()))
        except FAILURES:
            pass  # the write counts as failed: it has a duration but no acknowledgement
        self.durations_s.append(time.monotonic() - started_s)

    async def until_acknowledged(self, since_s: float) -> None:
        async with asyncio.timeout(WAIT_S):
            while not any(started_s > since_s for started_s, _ in self.acknowledged):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)


async def kill_under_load(cluster: HaCluster, leader: Machine) -> Failover:
    stop = asyncio.Event()
    async with connect(leader) as api, asyncio.TaskGroup() as tasks:
        writers = [Writer(api, each) for each in cluster.control_plane if each is not leader]
        for writer in writers:
            tasks.create_task(writer.run(stop))
        await asyncio.sleep(BEFORE_KILL_S)
        await asyncio.to_thread(leader.power_off)
        killed_s = time.monotonic()
        for writer in writers:
            await writer.until_acknowledged(killed_s)
        await asyncio.sleep(AFTER_RESUMING_S)
        stop.set()
    return Failover(
        max(b[1] - a[1] for each in writers for a, b in pairwise(each.acknowledged)),
        max(max(each.durations_s) for each in writers),
        sum(len(each.durations_s) - len(each.acknowledged) for each in writers),
    )


def failover(kills: int) -> None:
    print(f"The store leader's machine loses power under load, {kills} times")
    failovers: dict[str, list[Failover]] = {store: [] for store in STORES}
    with ExitStack() as stack:
        by_store = {
            store: HaCluster(stack.enter_context(new_lab()), store=store) for store in STORES
        }
        for _ in range(kills):
            for store, cluster in by_store.items():
                leader = cluster.store_leader()
                assert leader is not None, f"{store}: no member leads"
                with cluster.lab.router.network():
                    failovers[store].append(asyncio.run(kill_under_load(cluster, leader)))
                cluster.start(leader)
    for store, group in failovers.items():
        report(f"{store}: slowest write", spread([each.slowest_s for each in group], "s"))
        report(f"{store}: failed writes", f"{sum(each.failed for each in group)} in all")
    pauses = ([each.pause_s for each in failovers[store]] for store in STORES)
    record_cluster("write pause in a failover", "s", *pauses, peer=f"etcd {version('etcd')}")


def main() -> None:
    on_one_cluster = {"memory": memory, "vxlan": vxlan, "upgrade": upgrade}
    parts = ("join", *on_one_cluster, "failover")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    parser.add_argument("--kills", type=int, default=7, help="of the leader of each store")
    arguments = parser.parse_args()
    if missing := unmet("root", "ip", "nft", "kubectl", "busybox", "iperf3", "etcd", "etcdctl"):
        sys.exit(f"This benchmark needs more: {remedy(missing)}")
    if "join" in arguments.only:
        joining()
    if selected := [part for name, part in on_one_cluster.items() if name in arguments.only]:
        with new_lab() as lab:
            cluster = HaCluster(lab, size=4)
            for part in selected:
                part(cluster)
    if "failover" in arguments.only:
        failover(arguments.kills)


if __name__ == "__main__":
    main()
