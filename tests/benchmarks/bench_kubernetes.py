"""A whole one-node cluster beside Kubernetes on containerd: its start, its pods, and its memory.

Needs what the requirement `kubelet` names: root, and Kubernetes' programs on the PATH.
"""

import argparse
import json
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from tests.benchmarks.bench_machines import MIB, PAGE_BYTES, new_lab, resident_pages
from tests.benchmarks.network_lab import until
from tests.benchmarks.results import record, record_cluster, version
from tests.support.machines.api import NAMESPACE, local_request
from tests.support.machines.clusters import IMAGE, RUNTIME, busybox_archive
from tests.support.machines.kubernetes_machine import KubernetesMachine, programs
from tests.support.machines.lab import Machine
from tests.support.requirements import remedy, unmet

SINGLES = 5
REPLICAS = 50
REST_S = 10.0
SERVER = ("httpd", "-f", "-p", "8000")
TIMEOUT_S = 300
UNITS = {
    "from nothing to a Ready pod": "s",
    "a further pod": "s",
    f"a Deployment of {REPLICAS} pods": "s",
    f"memory with {1 + SINGLES + REPLICAS} pods": "MiB",
}


@contextmanager
def timed(values: list[float], count: int = 1) -> Iterator[None]:
    started_s = time.monotonic()
    yield
    values.append((time.monotonic() - started_s) / count)


def start(machine: Machine) -> None:
    """Start the cluster and load the image; return once a pod can be created."""
    if isinstance(machine, KubernetesMachine):
        machine.up()
        machine.load(machine.directory / "image.tar")
        account = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default"
        until(lambda: local_request(machine, "GET", account)[0] == 200)
    else:
        machine.pybernetes("up", "--nodes=1", RUNTIME)
        machine.pybernetes("load", "image.tar")


def run_pod(machine: Machine, name: str) -> None:
    machine.kubectl("run", name, f"--image={IMAGE}", "--", *SERVER)
    machine.kubectl("wait", f"pod/{name}", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")


def pages_by_program(machine: Machine) -> dict[str, set[int]]:
    """Return the physical pages of the machine's processes, by their short names."""
    pages = defaultdict(set)
    for pid in machine.pids():
        process = machine.path(f"/proc/{pid}")
        program = (process / "comm").read_text().strip()
        pages[program] |= resident_pages(process)
    return pages


def print_shares(pages: dict[str, set[int]]) -> None:
    """Print the memory that only one program uses, and the rest."""
    user_counts: Counter[int] = Counter()
    for program_pages in pages.values():
        user_counts.update(program_pages)
    shared = {page for page, count in user_counts.items() if count > 1}
    for program, program_pages in pages.items():
        print(f"{len(program_pages - shared) * PAGE_BYTES / MIB:6.1f} MiB  {program}")
    print(f"{len(shared) * PAGE_BYTES / MIB:6.1f} MiB  shared by several of these")


def measure(*, is_peer: bool, transport: str = "", by_process: bool = False) -> list[float]:
    """Return the values of UNITS on a new machine."""
    values: list[float] = []
    with new_lab() as lab:
        if transport:
            lab.env["PYBERNETES_TRANSPORT"] = transport
        machine = lab.add_with_kubernetes("one") if is_peer else lab.add("one")
        (machine.directory / "image.tar").write_bytes(busybox_archive())
        if isinstance(machine, KubernetesMachine):
            machine.install()
        with timed(values):
            start(machine)
            run_pod(machine, "first")
        with timed(values, SINGLES):
            for number in range(SINGLES):
                run_pod(machine, f"single-{number}")
        with timed(values):
            flags = (f"--image={IMAGE}", f"--replicas={REPLICAS}")
            machine.kubectl("create", "deployment", "web", *flags, "--", *SERVER)
            machine.kubectl("rollout", "status", "deployment/web", timeout_s=TIMEOUT_S)
        time.sleep(REST_S)
        pods = json.loads(local_request(machine, "GET", "/api/v1/pods")[1])["items"]
        assert [each["status"]["phase"] for each in pods] == ["Running"] * (1 + SINGLES + REPLICAS)
        pages = pages_by_program(machine)
        if by_process:
            print_shares(pages)
        all_pages = set().union(*pages.values())
        return [*values, len(all_pages) * PAGE_BYTES / MIB]


def compare_transports(rounds: int) -> None:
    on_grpcio = []
    on_h2 = []
    for _ in range(rounds):
        on_grpcio.append(measure(is_peer=False, transport="grpcio"))
        on_h2.append(measure(is_peer=False, transport="h2"))
    for at, (title, unit) in enumerate(UNITS.items()):
        ours = [values[at] for values in on_grpcio]
        theirs = [values[at] for values in on_h2]
        record(f"on grpcio: {title}", unit, ours, theirs, peer="ours on h2", transport="")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--transports", action="store_true", help="compare grpcio with h2 instead")
    parser.add_argument("--by-process", action="store_true", help="only show where our memory goes")
    arguments = parser.parse_args()
    if arguments.by_process:
        measure(is_peer=False, by_process=True)
        return
    rounds = arguments.rounds
    if arguments.transports:
        compare_transports(rounds)
        return
    if missing := unmet("kubelet", "busybox"):
        sys.exit(remedy(missing))
    peer = f"Kubernetes {version(programs() / 'kubelet')} on containerd"
    turns = [(measure(is_peer=False), measure(is_peer=True)) for _ in range(rounds)]
    for at, (title, unit) in enumerate(UNITS.items()):
        ours, theirs = ([each[side][at] for each in turns] for side in (0, 1))
        record_cluster(f"one node: {title}", unit, ours, theirs, peer=peer)


if __name__ == "__main__":
    main()
