"""The run directory: pid files, the supervisor lock, and terminating leftover processes."""

import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterError
from pybernetes.linux import pids
from pybernetes.linux.pids import wait_gone

SLEEPER = [sys.executable, "-S", "-c", "import time; time.sleep(600)"]
IGNORES_SIGTERM = [
    sys.executable,
    "-c",
    "import signal, time; signal.signal(15, signal.SIG_IGN); print(flush=True); time.sleep(600)",
]


def test_every_process_with_a_pid_file_is_terminated(tmp_path: Path) -> None:
    with (
        subprocess.Popen(SLEEPER) as process,
        subprocess.Popen(IGNORES_SIGTERM, stdout=subprocess.PIPE) as ignoring_sigterm,
    ):
        assert ignoring_sigterm.stdout is not None
        ignoring_sigterm.stdout.readline()
        run_dir.write_pid(tmp_path, "store-1", process.pid)
        run_dir.write_pid(tmp_path, "store-2", ignoring_sigterm.pid)
        assert run_dir.running_pids(tmp_path) == {
            "store-1": process.pid,
            "store-2": ignoring_sigterm.pid,
        }
        run_dir.terminate_all(tmp_path, 0.2)
        assert (process.wait(), ignoring_sigterm.wait()) == (-15, -9)
    assert run_dir.running_pids(tmp_path) == {}
    assert list(tmp_path.iterdir()) == []


async def test_a_process_that_ignores_sigterm_is_killed() -> None:
    with subprocess.Popen(IGNORES_SIGTERM, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        await pids.terminate(process.pid, 0.1)
        assert process.wait() == -9


def test_a_reused_pid_is_ignored(tmp_path: Path) -> None:
    process = subprocess.Popen(SLEEPER)
    try:
        (tmp_path / "store-1.pid").write_text(f"{process.pid} 1\n")
        assert run_dir.running_pids(tmp_path) == {}
    finally:
        process.kill()
        process.wait()


def test_only_one_supervisor_can_hold_the_lock(tmp_path: Path) -> None:
    holder = [
        sys.executable,
        "-c",
        "import pathlib, sys, time; from pybernetes.cluster import run_dir;"
        "run_dir.lock(pathlib.Path(sys.argv[1])); print(flush=True); time.sleep(600)",
        str(tmp_path),
    ]
    assert run_dir.supervisor_pid(tmp_path) is None
    with subprocess.Popen(holder, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert run_dir.supervisor_pid(tmp_path) == process.pid
        with pytest.raises(ClusterError, match="is already running"):
            run_dir.lock(tmp_path)
        process.kill()
        assert wait_gone(process.pid, 5)
    assert run_dir.supervisor_pid(tmp_path) is None


SUPERVISOR = """
import pathlib, signal, sys
from pybernetes.cluster import run_dir

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
run_dir.lock(pathlib.Path(sys.argv[1]))
print(flush=True)
signal.sigwait([signal.SIGTERM])
run_dir.announce_stop()
exec(sys.argv[2])
"""


@pytest.mark.parametrize(
    ("last_step", "has_cleaned_up"),
    [("run_dir.announce_stopped()", True), ("signal.raise_signal(signal.SIGKILL)", False)],
)
def test_a_supervisor_has_cleaned_up_only_if_it_says_so(tmp_path, last_step, has_cleaned_up):
    command = [sys.executable, "-c", SUPERVISOR, tmp_path, last_step]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        assert not run_dir.is_stopping(tmp_path)
        assert run_dir.end_supervisor(tmp_path, process.pid, 30) == has_cleaned_up
    assert run_dir.is_stopping(tmp_path)
    with (tmp_path / "lock").open("r+") as file:  # as a supervisor of release 0.5.0 starts
        file.write(f"{process.pid + 1:<{run_dir.LINE_BYTES - 1}}\n")
    assert not run_dir.is_stopping(tmp_path)


@pytest.mark.skipif("ShdPnd" not in pids.read_status("self"), reason="no pending signals in /proc")
@pytest.mark.parametrize("fatal_signal", [signal.SIGKILL, signal.SIGTERM])
def test_a_process_is_killed_from_the_signal_until_it_is_reaped(fatal_signal):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGWINCH)
        assert not pids.is_killed(process.pid)
        process.send_signal(fatal_signal)
        assert pids.is_killed(process.pid)
        assert wait_gone(process.pid, 30)
        assert pids.is_killed(process.pid)
    assert not pids.is_killed(process.pid)


def test_checking_the_lock_does_not_block_acquiring_it(tmp_path: Path) -> None:
    stop = threading.Event()

    def poll_lock() -> None:
        while not stop.is_set():
            run_dir.supervisor_pid(tmp_path)

    poller = threading.Thread(target=poll_lock)
    poller.start()
    try:
        for _ in range(500):
            run_dir.lock(tmp_path)
            run_dir.close_inherited_lock()
    finally:
        stop.set()
        poller.join()


def test_a_command_line_may_be_invalid_utf8() -> None:
    with subprocess.Popen([*IGNORES_SIGTERM, b"\xff"], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        command = pids.read_proc_file(process.pid, "cmdline")
        process.kill()
    assert command is not None
    assert command.endswith("\udcff\0")
