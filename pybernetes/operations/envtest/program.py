"""The startup that our stand-ins for `etcd` and `kube-apiserver` share: flags, listen, serve."""

import gc
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from pybernetes.linux import IS_LINUX, activation

BACKLOG = 1_024


class Config(Protocol):
    @property
    def listen(self) -> str: ...


def run[C: Config](program: str, configure: Callable[[], C], serve: Callable[[C], int]) -> int:
    """Configure a service, open its port and call `serve`; return the exit code.

    `configure` raises ValueError. `serve` must enable the garbage collector after its imports.
    """
    gc.disable()  # imports create no garbage
    try:
        config = configure()
        # Listen before the slow imports: the health check then waits, instead of polling again.
        # `activate` registers the socket under its address, where the service finds it when it
        # starts.
        activation.activate(activation.Activation({config.listen: _listen(config.listen)}))
    except (ValueError, OSError) as error:
        _report(f"pybernetes envtest: {program}: {error}")
        return 2
    return serve(config)


def _listen(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host.strip("[]"), int(port)), family=family, backlog=BACKLOG)


def _report(line: str) -> None:
    """Print an error, also to the test's standard error if envtest discards ours (its default).

    Without /proc, the terminal is the nearest substitute.
    """
    print(line, file=sys.stderr)
    if os.path.samestat(os.fstat(sys.stderr.fileno()), os.stat(os.devnull)):
        path = f"/proc/{os.getppid()}/fd/2" if IS_LINUX else "/dev/tty"
        with suppress(OSError), open(path, "a") as test_output:
            print(line, file=test_output)
