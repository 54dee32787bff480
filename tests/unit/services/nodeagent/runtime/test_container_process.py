"""A PID that an engine reports is used only if the process is in the container's cgroup."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from pybernetes.services.nodeagent.runtime.container_process import (
    network_namespace,
    send_signal,
)

OTHER_ID = "c0ffee" * 10
OWN_ID = Path("/proc/self/cgroup").read_text().splitlines()[-1]
"""Stands in for a container's ID, which is a part of its cgroup's path."""


@pytest.fixture
def process():
    """A group leader whose child holds its output open."""
    command = ("sh", "-c", "sleep 1000 & echo started; wait")
    with subprocess.Popen(command, start_new_session=True, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield process
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)


def test_process_of_another_container_is_not_signalled(process):
    with (
        pytest.raises(ProcessLookupError, match="another PID namespace"),
        network_namespace(process.pid, OTHER_ID),
    ):
        pass
    with pytest.raises(ProcessLookupError):
        send_signal(process.pid, OTHER_ID, signal.SIGKILL, to_group=True)
    send_signal(process.pid, OWN_ID, signal.SIGTERM, to_group=True)
    assert (process.wait(), process.stdout.read()) == (-signal.SIGTERM, b"")


def test_network_namespace_path_is_invalid_after_the_process_exits(process):
    with network_namespace(process.pid, OWN_ID) as namespace:
        assert namespace.samefile("/proc/self/ns/net")
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        with pytest.raises((FileNotFoundError, ProcessLookupError)):
            namespace.stat()
