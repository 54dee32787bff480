"""Which processes belong to a cluster, and that only those are killed."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from pybernetes.cluster import remains, run_dir, titles
from pybernetes.cluster.titles import SHIM, Title
from pybernetes.linux import pids, process_table
from tests.support.waiting import until

SUPERVISE = "pybernetes supervise --data-dir "
OLD_FLAGS = "--data-dir=/a b/x --tls-ca=/a b/pki/etcd/ca.crt --tls-cert=/a b/pki/etcd/store-1.crt"
PATHS = ["/data", '/a b" --c', "/ä/\\", "/line\nbreak", os.fsdecode(b"/\xff")]
SHIM_COMMAND = ["python", "-I", "-S", "/lib/engine/shim/main.py", "run"]
TITLED = """
import subprocess, sys
from pybernetes.linux.process_title import set_process_title
set_process_title("titled", sys.argv[1])
print(subprocess.Popen(["cat"], start_new_session=True).pid, flush=True)
sys.stdin.read()
"""
TIED = """
import subprocess, sys
from pybernetes.engine.shim.leftovers import tie_to_descriptors
group = subprocess.Popen(["sh", "-c", "read _; sleep 900 & echo $!; wait"], process_group=0)
tie_to_descriptors(group.pid)
print(flush=True)
group.wait()
"""


@pytest.fixture
def start() -> Iterator:
    """A function that runs a script, whose processes end with their standard input."""
    with ExitStack() as stack:

        def start(script: str, *arguments: str) -> subprocess.Popen[bytes]:
            command = [sys.executable, "-c", script, *arguments]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            return stack.enter_context(process)

        yield start


@pytest.mark.parametrize("path", [Path(text) for text in PATHS], ids=ascii)
def test_a_title_gives_the_path_back_and_never_a_part_of_it(path):
    title = titles.of("pybernetes-proxy", path, ["--flag=x"])
    assert titles.parse(title) == Title("pybernetes-proxy", path, "--flag=x")
    cut_off = (titles.parse(title[:length]) for length in range(len(title)))
    assert {parsed.data_dir for parsed in cut_off if parsed} == {path}


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ([f"{SUPERVISE}/a b"], Title("pybernetes", Path("/a b"))),
        ([*SHIM_COMMAND, "/a/nodes/node-2/pods/x/y"], Title(SHIM, Path("/a"))),
        ([*SHIM_COMMAND, "/a/clusters/b/nodes/node-2/pods"], Title(SHIM, Path("/a/clusters/b"))),
        ([*SHIM_COMMAND, "/a/images/build"], None),
        (["pybernetes", "supervise", "--data-dir", "/a"], None),
        ([f"pybernetes-store {OLD_FLAGS}"], Title("pybernetes-store", Path("/a b"))),
        (["pybernetes-network /a b"], Title("pybernetes-network", Path("/a b"))),
        (["pybernetes-store", *OLD_FLAGS.split()], None),
        (["grep", f"{SUPERVISE}/a"], None),
        (["tail", "-f", "/a/nodes/node-1/pods/x"], None),
        ([], None),
    ],
)
def test_only_our_command_lines_have_a_mark(arguments, expected):
    assert titles.in_command(arguments) == expected


@pytest.mark.core
def test_a_service_is_killed_with_its_descendants_and_no_neighbour(start, tmp_path):
    data_dir = tmp_path / os.fsdecode(b"gone \xff")
    service = start(TITLED, titles.of("pybernetes-nodeagent", data_dir))
    supervisor = start(TITLED, f"{SUPERVISE}{data_dir}")
    neighbour = start(TITLED, titles.of("pybernetes-nodeagent", data_dir / "clusters/inner"))
    descendant, inherited, _ = (
        int(process.stdout.readline()) for process in (service, supervisor, neighbour)
    )
    service.send_signal(signal.SIGSTOP)
    assert remains.service_pids(data_dir) == {service.pid, supervisor.pid}
    assert f"process {descendant} (cat)" in remains.find(data_dir)

    remains.remove(data_dir, keeps_containers=True)

    all_pids = (service.pid, supervisor.pid, descendant, inherited, neighbour.pid)
    assert [pid for pid in all_pids if pids.start_time(pid)] == [inherited, neighbour.pid]
    assert remains.exist(data_dir) is False


def test_the_services_of_an_older_release_are_killed(start, tmp_path):
    flags = f"--listen=:1 --tls-ca={tmp_path}/pki/ca.crt --tls-cert=x"
    old_titles = (f"pybernetes-proxy {flags}", f"pybernetes-network {tmp_path}")
    services = [start(TITLED, title) for title in old_titles]
    for service in services:
        service.stdout.readline()
    remains.remove(tmp_path)
    assert [service.poll() for service in services] == [-signal.SIGKILL] * 2


@pytest.mark.parametrize("padding_bytes", [0, 100_000], ids=["usual", "large environment"])
def test_a_supervisor_whose_title_is_cut_off_names_no_directory(start, monkeypatch, padding_bytes):
    monkeypatch.setenv("PADDING", "x" * padding_bytes)  # the title overwrites the environment
    long_path = "/a" * 500_000
    supervisor = start(TITLED.replace("sys.argv[1]", f"{SUPERVISE!r} + '/a' * 500_000"))
    supervisor.stdout.readline()
    assert [path for path in run_dir.supervised() if long_path.startswith(str(path))] == []


def test_a_later_process_with_the_same_pid_gets_no_signal(start):
    process = start("input()")
    earlier = process_table.entries([process.pid])[process.pid]._replace(started="1")
    with pytest.raises(ProcessLookupError):
        process_table.send_signal(process.pid, earlier, signal.SIGKILL)
    process.communicate(b"\n")
    assert process.returncode == 0


def test_a_process_group_ends_with_its_killed_shim(start):
    shim = start(TIED)
    shim.stdout.readline()
    os.write(shim.stdin.fileno(), b"\n")
    background = int(shim.stdout.readline())
    shim.kill()
    until(lambda: pids.start_time(background), None)
