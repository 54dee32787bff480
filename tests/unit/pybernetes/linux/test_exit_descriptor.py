"""Waiting for a process to exit, on kernels with and without pidfds."""

import errno
import os
import select
import signal
import subprocess
import threading

import pytest

from pybernetes.linux.pids import exit_descriptor

TIMEOUT_S = 30


@pytest.fixture(autouse=True, params=[0, errno.ENOSYS, errno.EPERM])
def kernel(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_pid: int) -> int:
        raise OSError(request.param, os.strerror(request.param))

    if request.param:
        monkeypatch.setattr(os, "pidfd_open", refuse, raising=False)


def is_readable(descriptor: int, timeout_s: float) -> bool:
    return bool(select.select([descriptor], [], [], timeout_s)[0])


def test_the_exit_of_a_child_is_noticed_and_its_status_is_kept() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        descriptor = exit_descriptor(process.pid)
        assert not is_readable(descriptor, 0.02)
        process.terminate()
        assert is_readable(descriptor, TIMEOUT_S)
    os.close(descriptor)
    assert process.returncode == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        exit_descriptor(process.pid)


def test_the_exit_of_another_process_is_noticed_before_it_is_reaped() -> None:
    script = "sleep 100 & echo $!; exec cat"
    with subprocess.Popen(
        ["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as parent:
        assert parent.stdout is not None
        pid = int(parent.stdout.readline())
        descriptor = exit_descriptor(pid)
        assert not is_readable(descriptor, 0.02)
        os.kill(pid, signal.SIGKILL)
        assert is_readable(descriptor, TIMEOUT_S)
    os.close(descriptor)


def test_closing_the_descriptor_leaves_no_thread() -> None:
    before = set(threading.enumerate())
    os.close(exit_descriptor(os.getpid()))
    for thread in set(threading.enumerate()) - before:
        thread.join(TIMEOUT_S)
    assert set(threading.enumerate()) <= before
