"""Compare the store with Debian's etcd, alternating runs with the same client and disk.

Run: .venv/bin/python tests/benchmarks/bench_store.py [--only put,watch] [--members 1] [--quick]

Client and servers share this machine, so ratios matter more than absolute numbers. The client is
Python on the Pybernetes transport and costs the same for both. All production features are on:
fsync, leases, history. Each result is the best of several rounds.

A single client connects to the leader, except in the section `forwarded`. `--baseline CHECKOUT`
also runs the store of another checkout, such as a release, and adds the ratio to it.
"""

import argparse
import asyncio
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import store_load as load
import uvloop
from store_load import Measurement, Servers

from pybernetes.component.rpc.transports import default_pair
from pybernetes.testing.ports import free_port
from tests.benchmarks.results import compare_with_baseline, record, version
from tests.support import interpreter

ROOT = Path(__file__).parents[2]
ROUNDS = 3
CLIENTS = (1, 64, 256)


Ports = list[tuple[int, int]]
"""The client port and peer port of each member."""


def pybernetes_store(
    directory: Path, members: int, checkout: Path = ROOT, name: str = "ours"
) -> AbstractContextManager[Servers]:
    """Run the store of a checkout."""

    def command(index: int, ports: Ports) -> tuple[str, ...]:
        cluster = ",".join(f"s{each}=127.0.0.1:{peer}" for each, (_, peer) in enumerate(ports))
        return (
            *("env", f"PYTHONPATH={checkout}", sys.executable, "-Pm", "pybernetes.services.store"),
            f"--name=s{index}",
            f"--data-dir={directory / f'{name}{index}'}",
            f"--listen=127.0.0.1:{ports[index][0]}",
            f"--peer-listen=127.0.0.1:{ports[index][1]}",
            f"--initial-cluster={cluster}",
            "--quota-backend-bytes=-1",
        )

    return _running(name, members, command)


def etcd(directory: Path, members: int) -> AbstractContextManager[Servers]:
    """Run Debian's etcd."""

    def command(index: int, ports: Ports) -> tuple[str, ...]:
        urls = [[f"http://127.0.0.1:{port}" for port in pair] for pair in ports]
        cluster = ",".join(f"e{each}={peer}" for each, (_, peer) in enumerate(urls))
        client, peer = urls[index]
        return (
            *("etcd", "--name", f"e{index}", "--data-dir", str(directory / f"e{index}")),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--initial-cluster", cluster, "--log-level", "error"),
            *("--quota-backend-bytes", str(8 << 30)),
        )

    return _running("etcd", members, command)


@contextmanager
def _running(
    name: str, members: int, command: Callable[[int, Ports], tuple[str, ...]]
) -> Iterator[Servers]:
    ports = [(free_port(), free_port()) for _ in range(members)]
    running: dict[int, subprocess.Popen[bytes]] = {}

    def start(index: int) -> None:
        running[index] = subprocess.Popen(
            command(index, ports), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )

    def kill(index: int) -> None:
        running[index].kill()
        running.pop(index).wait()

    with ExitStack() as stack:
        stack.callback(lambda: [kill(index) for index in list(running)])
        for index in range(members):
            start(index)
        addresses = [f"127.0.0.1:{client}" for client, _ in ports]
        asyncio.run(load.wait_serving(addresses))
        yield Servers(
            name,
            addresses,
            [process.pid for process in running.values()],
            lambda: kill(0),
            lambda: start(0),
            lambda: running[0].pid,
        )


@dataclass(frozen=True, slots=True)
class Section:
    """One benchmark scenario."""

    title: str
    measure: Callable[[Servers, int, bool], Coroutine[Any, Any, Measurement]]
    clients: tuple[int, ...]
    members: tuple[int, ...] = (1, 3)
    rounds: int = ROUNDS


SECTIONS = {
    "put": Section("put/s", load.puts, CLIENTS),
    "forwarded": Section("put/s at a follower", load.forwarded_puts, (1,), (3,)),
    "txn": Section("txn/s", load.txns, CLIENTS),
    "range": Section("linearizable range/s", load.ranges, CLIENTS),
    "serializable": Section("serializable range/s", load.serializable_ranges, CLIENTS[:2]),
    "list": Section("list of 10,000 keys of 2.5 KB/s", load.lists, (1,), rounds=1),
    "watch": Section("events/s to watchers", load.watches, (1_000,)),
    "memory": Section("100,000 keys of 2.5 KB", load.memory, (64,), (1,), 1),
    "restart": Section("restarts/s with 1 GB", load.restart, (64,), (1,), 1),
}
FRESH = ("memory", "restart")
"""Sections that need a fresh store."""


def compare(servers: list[Servers], name: str, members: int, quick: bool, rounds: int) -> None:
    """Measure the servers in turn; print each one's best result and the ratio to etcd."""
    section = SECTIONS[name]
    for clients in section.clients:
        runs: dict[str, list[Measurement]] = {each.name: [] for each in servers}
        for _ in range(rounds or (1 if quick else section.rounds)):
            for server in servers:
                runs[server.name].append(uvloop.run(section.measure(server, clients, quick)))
        best = {side: max(each, key=lambda run: run.rate) for side, each in runs.items()}
        store = best["ours"]
        peer = best["etcd"]
        baseline = best.get("baseline")
        print(
            f"{members} {section.title:32} {clients:5}"
            f" {store.rate:10,.1f} {peer.rate:10,.1f} {store.rate / peer.rate:6.2f}"
            f" {store.p50_ms:8.2f} {peer.p50_ms:8.2f} {store.p50_ms / peer.p50_ms:6.2f}"
            f" {store.p99_ms:8.2f} {peer.p99_ms:8.2f}"
            f" {store.cpu_us:8.1f} {peer.cpu_us:8.1f}"
            + (f"  {store.mib:.0f} and {peer.mib:.0f} MiB" if store.mib else "")
            + (f"  {store.rate / baseline.rate:.2f} of the baseline" if baseline else ""),
            flush=True,
        )
        if name == "put" and clients > 1:
            title = (
                f"{clients} clients' puts on {'one member' if members == 1 else 'three members'}"
            )
            rates = ([each.rate for each in runs[side]] for side in ("ours", "etcd"))
            record_rates(title, *rates)


def record_rates(title: str, ours: list[float], theirs: list[float]) -> None:
    """Record a figure with the implementation that serves etcd's clients."""
    record(title, "/s", ours, theirs, peer=f"etcd {version('etcd')}", transport=default_pair())


def one_client(servers: list[Servers], rounds: int) -> None:
    """Record the ratio of one client's puts to etcd's in each round."""
    rates = [uvloop.run(load.alternating_puts(servers)) for _ in range(rounds)]
    title = "one client's puts on one member"
    ours = [each["ours"] for each in rates]
    record_rates(title, ours, [each["etcd"] for each in rates])
    if "baseline" in rates[0]:
        compare_with_baseline(title, "/s", ours, [each["baseline"] for each in rates])


def snapshots(directory: Path) -> None:
    """Print write performance during a 1 GB snapshot; etcd takes no such snapshots."""
    with pybernetes_store(directory, 1) as servers:
        figures = uvloop.run(load.snapshot(servers))
        for title, figure in figures.items():
            print(
                f"1 put/s at 16 clients, {title:30} {figure.rate:10,.1f}"
                f"   p50 {figure.p50_ms:.2f} ms   p99 {figure.p99_ms:.2f} ms"
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default=",".join([*SECTIONS, "snapshot"]))
    parser.add_argument("--members", default="1,3")
    parser.add_argument("--quick", action="store_true", help="one short round")
    parser.add_argument("--rounds", type=int, default=0, help="more rounds for a noisy machine")
    parser.add_argument("--baseline", type=Path, help="another checkout to compare with")
    arguments = parser.parse_args()
    if arguments.baseline and not (arguments.baseline / "pybernetes/services/store").is_dir():
        parser.error(f"--baseline: {arguments.baseline} is not a checkout of Pybernetes")
    only = arguments.only.split(",")
    if shutil.which("etcd") is None:
        raise SystemExit("etcd is not on the PATH (apt-get install etcd-server)")
    print(interpreter.machine())
    print("members, what, clients: ours, etcd, ratio | p50 ms: ours, etcd, ratio | p99 | CPU us/op")
    for members in map(int, arguments.members.split(",")):
        names = [name for name in only if name in SECTIONS and members in SECTIONS[name].members]
        groups = [[name for name in names if name not in FRESH]]
        groups += [[name] for name in names if name in FRESH]
        for group in filter(None, groups):
            # Use the working directory: /tmp may be a tmpfs, where fsync is free.
            with (
                tempfile.TemporaryDirectory(dir=Path.cwd(), prefix=".bench-") as scratch,
                ExitStack() as stack,
            ):
                stores = [pybernetes_store(Path(scratch), members), etcd(Path(scratch), members)]
                if arguments.baseline:
                    stores.append(
                        pybernetes_store(Path(scratch), members, arguments.baseline, "baseline")
                    )
                servers = [stack.enter_context(store) for store in stores]
                for name in group:
                    compare(servers, name, members, arguments.quick, arguments.rounds)
                if members == 1 and "put" in group:
                    one_client(servers, arguments.rounds or (1 if arguments.quick else ROUNDS))
    if "snapshot" in only:
        with tempfile.TemporaryDirectory(dir=Path.cwd(), prefix=".bench-") as scratch:
            snapshots(Path(scratch))


if __name__ == "__main__":
    main()
