"""Raw syscall fallbacks for Python builds that lack os.pidfd_open and os.memfd_create."""

import os
import select
import subprocess
import sys

import pytest

from pybernetes.linux import pids
from pybernetes.linux.memory_files import memory_file


@pytest.fixture(autouse=True)
def older_build(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("pidfd_open", "memfd_create"):
        monkeypatch.delattr(os, name, raising=False)


def test_pidfd_becomes_readable_when_the_process_exits() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        descriptor = pids.exit_descriptor(process.pid)
        assert select.select([descriptor], [], [], 0)[0] == []
        process.communicate()
        assert select.select([descriptor], [], [], 10)[0] == [descriptor]
    os.close(descriptor)
    with pytest.raises(ProcessLookupError):
        pids.exit_descriptor(process.pid)


def test_memory_file_is_readable_through_proc() -> None:
    descriptor = memory_file("text")
    os.write(descriptor, b"text")
    with open(f"/proc/self/fd/{descriptor}") as file:
        assert file.read() == "text"
    os.close(descriptor)


@pytest.mark.needs("namespaces")
def test_a_reused_pid_has_another_identity_without_proc() -> None:
    """It is psutil's hash of the process, which version 8 reduces to that of the pid."""
    code = f"from {pids.__name__} import _identity_and_state as identity; print(identity(1)[0])"
    command = ("unshare", "--pid", "--fork", "--mount-proc", sys.executable, "-c", code)
    assert subprocess.check_output(command) != subprocess.check_output(command)
