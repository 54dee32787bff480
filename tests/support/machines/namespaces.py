"""Enters namespaces temporarily, and runs commands whose failure shows their output."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.own_network import own_network, restoring_namespace

COMMAND_TIMEOUT_S = 120.0


def new_network() -> int:
    """Return the file descriptor of a new network namespace, which is destroyed with its last
    reference.
    """
    with own_network():
        return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextmanager
def entered(namespace: int, kind: str) -> Iterator[None]:
    """Move this thread into a namespace; `kind` is `net` or `pid_for_children`."""
    with restoring_namespace(kind):
        os.setns(namespace)
        yield


def output_of(host: str, result: subprocess.CompletedProcess[str]) -> str:
    """Return the standard output of a command. Raises AssertionError if it failed."""
    __tracebackhide__ = True
    if result.returncode != 0:
        command = shlex.join(map(str, result.args))
        raise AssertionError(
            f"{host}: `{command}` ended with {result.returncode}:\n{result.stdout}{result.stderr}"
        )
    return result.stdout


def run_in(network: int, host: str, *command: str, stdin: str = "") -> str:
    """Run a command of the host in a network namespace. Raises AssertionError if it fails."""
    with entered(network, "net"):
        result = subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
            timeout=COMMAND_TIMEOUT_S,
        )
    return output_of(host, result)
