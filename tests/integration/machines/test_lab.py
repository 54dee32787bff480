"""The lab for multi-machine tests: its faults take effect, and it cleans up."""

import os
import select
import socket
import subprocess
import sys
from contextlib import ExitStack
from itertools import permutations
from pathlib import Path

import pytest

from pybernetes.linux.pids import exit_descriptor
from tests.support.machines.lab import Lab, Machine

PORT = 9000
QUIET_S = 0.2
LAB_SCRIPT = """
import sys, pathlib
from tests.support.machines.lab import Lab
machine = Lab(pathlib.Path(sys.argv[1])).add("one")
sleeper = machine.start("sleep", "infinity")
machine.freeze()
print(sleeper.pid, flush=True)
sys.stdin.read()
"""


def directions(machines: list[Machine], expected: int) -> set[str]:
    """Return the machine pairs between which a datagram arrives: "ab" means from a to b."""
    with ExitStack() as stack:
        sockets = {each: stack.enter_context(each.socket(socket.SOCK_DGRAM)) for each in machines}
        for each, sock in sockets.items():
            sock.bind((each.address, PORT))
        for a, b in permutations(machines, 2):
            sockets[a].sendto(f"{a.name}{b.name}".encode(), (b.address, PORT))
        found: set[str] = set()
        while ready := select.select(
            sockets.values(), [], [], QUIET_S if len(found) >= expected else 30
        )[0]:
            found |= {sock.recv(2).decode() for sock in ready}
        return found


def test_partitions_drop_packets_within_a_subnet_and_across_the_router(lab: Lab) -> None:
    a, b, c = machines = [lab.add("a"), lab.add("b"), lab.add("c", subnet=1)]
    lab.cut(a, b, one_way=True)
    lab.cut(c, a, one_way=True)
    lab.cut(b, c)
    assert directions(machines, 2) == {"ba", "ac"}
    lab.heal()
    lab.isolate(a)
    assert directions(machines, 2) == {"bc", "cb"}
    lab.heal()
    assert directions(machines, 6) == {"ab", "ac", "ba", "bc", "ca", "cb"}
    assert "default" not in lab.router.run("ip", "route")


def test_power_off_silently_drops_connections_and_preserves_only_the_disk(lab: Lab) -> None:
    one = lab.add("one")
    two = lab.add("two", subnet=1)
    identity = ("cat", "/proc/sys/kernel/hostname", "/proc/sys/kernel/random/boot_id")
    name, boot_id = one.run(*identity).split()
    one.run("sh", "-c", "echo kept > file; echo lost > /run/file")
    with one.call(socket.create_server, ("", PORT)) as server, two.socket() as client:
        client.connect((one.address, PORT))
        with server.accept()[0] as accepted:
            holder = one.start("sleep", "infinity", stdin=accepted)
        one.freeze()
        assert os.WIFSTOPPED(os.waitpid(holder.pid, os.WUNTRACED)[1])
        one.thaw()
        assert os.WIFCONTINUED(os.waitpid(holder.pid, os.WCONTINUED)[1])
        one.power_off()
        assert holder.returncode == -9
        assert select.select([client], [], [], QUIET_S)[0] == []
        one.boot()
        client.send(b"?")
        with pytest.raises(ConnectionResetError):
            client.recv(1)
    assert one.pids() == set()
    assert name == one.run(*identity).split()[0] == "one"
    assert boot_id not in one.run(*identity)
    with pytest.raises(AssertionError, match="(?s)one: `cat file /run/file`.*kept.*No such file"):
        one.run("cat", "file", "/run/file")


@pytest.mark.usefixtures("lab")
def test_machines_stop_when_the_test_process_is_killed(tmp_path: Path) -> None:
    command = (sys.executable, "-c", LAB_SCRIPT, tmp_path / "killed")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        sleeper = exit_descriptor(int(test.stdout.readline()))
        test.kill()
    assert select.select([sleeper], [], [], 30)[0] == [sleeper]
    os.close(sleeper)
