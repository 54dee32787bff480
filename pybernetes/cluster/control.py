"""The status that a supervisor reports on its control socket to `up` and `status`."""

import socket
import time
from collections.abc import Iterator
from typing import Any

import orjson

from .spec import ClusterError, ClusterSpec

Status = dict[str, Any]


def listen(spec: ClusterSpec) -> socket.socket:
    """Return the socket on which the supervisor of a cluster answers. Raises ClusterError."""
    control = socket.socket(socket.AF_UNIX)
    try:
        control.bind(spec.control_address)
        control.listen(64)
    except OSError as error:
        control.close()
        raise ClusterError(f"{spec.data_dir}: this cluster is already running") from error
    return control


def statuses(spec: ClusterSpec, timeout_s: float) -> Iterator[Status]:
    """Yield each status the supervisor tells, until it ends; ClusterError after `timeout_s`."""
    deadline_s = time.monotonic() + timeout_s
    waiting_for = "the supervisor"
    with socket.socket(socket.AF_UNIX) as control:
        control.settimeout(timeout_s)
        try:
            control.connect(spec.control_address)
        except OSError as error:  # it has just exited, or runs in another network namespace
            raise ClusterError(
                f"{spec.data_dir}: cannot reach the supervisor: {error.strerror or error}"
            ) from error
        buffer = b""
        while True:
            control.settimeout(max(0.01, deadline_s - time.monotonic()))
            try:
                chunk = control.recv(65536)
            except TimeoutError as error:
                raise ClusterError(
                    f"not ready after {timeout_s:.0f} s, still waiting for {waiting_for};"
                    f" logs are in {spec.logs}"
                ) from error
            except ConnectionResetError:  # it ended before it has greeted us
                return
            if not chunk:
                return
            *lines, buffer = (buffer + chunk).split(b"\n")
            for line in lines:
                status = orjson.loads(line)
                waiting_for = ", ".join(unready(spec, status)) or "nothing"
                yield status


def nodes(spec: ClusterSpec, timeout_s: float) -> int:
    """Return how many node agents a cluster that is up has; it may have been told otherwise."""
    for status in statuses(spec, timeout_s):
        return sum(each["name"].startswith("node-") for each in status["processes"])
    return spec.nodes


def unready(spec: ClusterSpec, status: Status) -> list[str]:
    """Return what a cluster still lacks."""
    names = [each["name"] for each in status["processes"] if each["state"] != "ready"]
    nodes = [f"node-{i}" for i in range(1, spec.nodes + 1)]
    late = [f"{node} to be Ready" for node in nodes if node not in status["nodes_ready"]]
    there = [each["name"] for each in status["processes"] if each["name"].startswith("node-")]
    return [*names, *late, *(f"{node} to stop" for node in there if node not in nodes)]
