"""Stopping all threads of a container, with and without the tracer, as `save` does."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from pybernetes.linux.pids import thread_states
from pybernetes.services.nodeagent.host import processes
from tests.support.gvisor import in_gvisor
from tests.support.waiting import until

pytestmark = pytest.mark.invariant

WRITERS = ("thread-1", "thread-2", "spawned", "daemon")
PROGRAM = """
import ctypes, os, subprocess, sys, threading, time
from pybernetes.engine.shim.traced import tracer
from pybernetes.engine.spec import TRACED, Spec

os.chdir(top := sys.argv[1])
tracer.prctl.adopt_orphans()  # as a container's PID 1 is
if sys.argv[2] == "traced":
    os.mkdir("scratch")
    tracer.enter(Spec(TRACED, scratch=top + "/scratch", ports=top), os.getpid())

def append(name):
    file = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    while os.write(file, b"x"):
        time.sleep(0.002)

if not os.fork():
    os.fork() and os._exit(0)
    append("daemon")
for name in ("thread-1", "thread-2"):
    threading.Thread(target=append, args=(name,)).start()
while True:  # with vfork
    subprocess.run(["/bin/sh", "-c", "echo >>spawned; sleep 0.01"])
"""
IN_VFORK = """
import os, sys
os.mkfifo(sys.argv[1])
blocking = os.POSIX_SPAWN_OPEN, 3, sys.argv[1], os.O_RDONLY, 0
os.posix_spawn("/bin/true", ["true"], {}, file_actions=[blocking])
"""


@contextmanager
def started(*command):
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def stopped(pid):
    record = {}
    try:
        yield processes.stop([pid], record.update)
    finally:
        processes.resume(record)


@pytest.mark.parametrize("kind", ["plain", "traced"])
def test_no_thread_writes_until_it_is_resumed(kind, tmp_path):
    def sizes():
        return [(tmp_path / name).stat().st_size for name in WRITERS]

    def have_grown():
        return all(now > then for now, then in zip(sizes(), before, strict=True))

    before = [0] * len(WRITERS)
    with started(sys.executable, "-c", PROGRAM, tmp_path, kind) as container:
        for _ in range(5):
            until(have_grown, ignoring=(FileNotFoundError,))
            with stopped(container.pid) as threads:
                before = sizes()
                with stopped(container.pid):  # this takes a while, and resumes nothing
                    pass
                processes.confirm(threads)
                assert sizes() == before
        until(have_grown)


@pytest.mark.needs("runsc")
def test_traced_threads_stop_in_gvisor():
    call = "test_no_thread_writes_until_it_is_resumed('traced', Path(os.environ['HOME']))"
    script = f"import os; from pathlib import Path; from {__name__} import *; {call}"
    in_gvisor(sys.executable, "-c", script, as_root=False)


def test_a_parent_in_vfork_counts_as_stopped(tmp_path: Path):
    with started(sys.executable, "-c", IN_VFORK, tmp_path / "fifo") as parent:
        until(Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text)
        until(lambda: thread_states(parent.pid), {"D"})
        with stopped(parent.pid) as threads:
            assert sorted(each.state for each in threads.values()) == ["D", "T"]
            processes.confirm(threads)
        (tmp_path / "fifo").write_bytes(b"")
        until(lambda: thread_states(parent.pid), {"Z"})


def test_those_stopped_before_stay_so_and_those_killed_are_harmless():
    with started("sh", "-c", "for _ in 1 2 3; do sleep 900 & echo $!; done; wait") as sh:
        running, paused, killed = (int(sh.stdout.readline()) for _ in range(3))
        os.kill(paused, signal.SIGSTOP)
        until(lambda: thread_states(paused), {"T"})
        with stopped(sh.pid) as threads:
            assert [*map(thread_states, (sh.pid, running))] == [{"T"}, {"T"}]
            os.kill(killed, signal.SIGKILL)
            until(lambda: thread_states(killed), {"Z"})
            processes.confirm(threads)
        until(lambda: [*map(thread_states, (sh.pid, running, paused))], [{"S"}, {"S"}, {"T"}])


@pytest.mark.parametrize("is_stopped_again", [False, True])
def test_a_process_that_another_resumes_is_named(is_stopped_again):
    script = "read -r line; for _ in 1 2 3 4; do sleep 0.05; done; echo; read -r line"
    with started("sh", "-c", script) as sh, stopped(sh.pid) as threads:
        os.killpg(sh.pid, signal.SIGCONT)
        sh.stdin.write(b"\n")
        sh.stdin.flush()
        sh.stdout.readline()
        if is_stopped_again:
            processes.stop([sh.pid], lambda _: None)
        with pytest.raises(OSError, match=rf"another program has resumed process {sh.pid} \(sh\)"):
            processes.confirm(threads)


def test_a_process_that_does_not_stop_is_named():
    with started("sleep", "900") as sleep, pytest.raises(OSError, match=r"\(sleep\) did not stop"):
        processes.stop([sleep.pid], lambda _: None, settle_s=0)


def test_a_process_is_killed_even_if_it_has_not_stopped(monkeypatch):
    monkeypatch.setattr(processes, "KILL_SETTLE_S", 0)
    with started("sleep", "900") as sleep:
        processes.kill([sleep.pid], lambda _: None)
        assert os.waitid(os.P_PID, sleep.pid, os.WEXITED | os.WNOWAIT).si_status == signal.SIGKILL
