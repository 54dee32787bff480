"""A store that grows from loopback to three machines, which are then partitioned, frozen and
killed.
"""

import json
import sys
import time
from pathlib import Path

import pytest

from tests.support.machines.lab import Lab, Machine

pytestmark = [pytest.mark.invariant, pytest.mark.needs("etcdctl"), pytest.mark.timeout(300)]

STORE = Path(sys.executable).with_name("pybernetes-store")
TIMEOUT_S = 30
PARTITION_S = 8


def start(machine: Machine, *flags: str) -> None:
    machine.start(
        STORE,
        f"--name={machine.name}",
        f"--data-dir={machine.directory / 'store'}",
        f"--peer-listen={machine.address}:2380",
        *flags,
    )


def etcdctl(machine: Machine, *arguments: str) -> dict:
    """Run a command against the machine's own member, until it succeeds."""
    deadline = time.monotonic() + TIMEOUT_S
    while (result := machine.attempt("etcdctl", "-w=json", *arguments)).returncode:
        assert time.monotonic() < deadline, result.stderr
        time.sleep(0.05)
    return json.loads(result.stdout) if result.stdout.startswith(("{", "[")) else {}


def leader_first(machines: list[Machine]) -> list[Machine]:
    def is_follower(machine: Machine) -> bool:
        status = etcdctl(machine, "endpoint", "status")[0]["Status"]
        return status["leader"] != status["header"]["member_id"]

    return sorted(machines, key=is_follower)


def test_writes_resume_after_each_fault_and_members_catch_up(lab: Lab) -> None:
    machines = [lab.add("one"), lab.add("two"), lab.add("three", subnet=1)]
    first = machines[0]
    # This token gives the first member a low ID, so the others must dial it.
    start(first, "--initial-cluster=one=127.0.0.1:2380", "--initial-cluster-token=1246")
    (member,) = etcdctl(first, "member", "list")["members"]
    url = f"--peer-urls=http://{first.address}:2380"
    etcdctl(first, "member", "update", f"{member['ID']:x}", url)
    for count, machine in enumerate(machines[1:], 2):
        url = f"--peer-urls=http://{machine.address}:2380"
        added = etcdctl(first, "member", "add", machine.name, "--learner", url)["member"]
        members = ",".join(f"{each.name}={each.address}:2380" for each in machines[:count])
        start(machine, f"--initial-cluster={members}", "--initial-cluster-state=existing")
        etcdctl(first, "-w=simple", "member", "promote", f"{added['ID']:x}")
        etcdctl(machine, "put", "joined", machine.name)

    faults = {
        "isolated": lambda leader, b, c: lab.isolate(leader),
        "mute": lambda leader, *rest: [lab.cut(leader, each, one_way=True) for each in rest],
        "deaf": lambda leader, *rest: [lab.cut(each, leader, one_way=True) for each in rest],
        "frozen": lambda leader, b, c: leader.freeze(),
        "half cut": lambda leader, b, c: lab.cut(leader, b),
        "off": lambda leader, b, c: leader.power_off(),
    }
    for name, fault in faults.items():
        leader, _, other = ordered = leader_first(machines)
        fault(*ordered)
        started_s = time.monotonic()
        etcdctl(other, "put", "fault", name)
        print(f"{name}: a write took {time.monotonic() - started_s:.2f} s")
        if leader.is_on:
            time.sleep(PARTITION_S)  # long enough for TCP to back off
            lab.heal()
            leader.thaw()
            started_s = time.monotonic()
            values = [etcdctl(each, "get", "fault")["kvs"] for each in ordered]
            print(f"{name}: all caught up in {time.monotonic() - started_s:.2f} s")
            assert values == [values[-1]] * 3
