"""Waits until a starting cluster is ready, prints its progress, and explains a failure."""

import time
from collections.abc import Mapping
from typing import Any

from pybernetes.cluster import (
    control,
    launch,
    run_dir,
    store_data,
)
from pybernetes.cluster.log_file import last_line
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load

from ..machines import local
from ..stop.down import stop

ATTEMPTS_MAX = 3
"""`up` gives up when a process has exited this many times, even if it was ready in between."""


def wait_ready(
    spec: ClusterSpec, timeout_s: float, started_s: float, *, stops_on_failure: bool = False
) -> None:
    """Wait until all processes and nodes are ready. Raises ClusterError.

    `started_s` is the monotonic time from which the printed durations count.

    With `stops_on_failure`, a process that fails to start stops the cluster again. Otherwise the
    cluster and its pods keep running.
    """
    reported: set[str] = set()
    restarts_before: dict[str, int] = {}

    def report(name: str, text: str) -> None:
        if name not in reported:
            reported.add(name)
            print(f"  {time.monotonic() - started_s:5.2f} s  {text}", flush=True)

    for status in control.statuses(spec, timeout_s):
        if spec.machine:  # a multi-machine cluster may shut this machine out at any time
            local.require_member(load(spec.data_dir) or spec)
        for process in status["processes"]:
            name = process["name"]
            restarts_before.setdefault(name, process["restarts"])  # earlier restarts do not count
            attempts = process["restarts"] - restarts_before[name]
            if process["state"] == "ready":
                report(name, f"{name} is ready")
            elif attempts >= ATTEMPTS_MAX:
                local.require_member(spec)  # if this raises, it is the better explanation
                raise _give_up(spec, process, stops_cluster=stops_on_failure)
        for node in status["nodes_ready"]:
            # With several machines, the first Node of each has the machine's name.
            display_name = spec.machine if spec.machine and node == "node-1" else node
            report(f"Node {node}", f"node {display_name} is Ready")
        if not control.unready(spec, status):
            return
    # The statuses end only when the supervisor exits.
    if stops_on_failure and not run_dir.running_pids(spec.run):
        launch.forget(spec)  # nothing runs, so the cluster counts as down again
    local.require_member(spec)
    log = spec.logs / "supervisor.log"
    line = last_line(log)
    if line.startswith("pybernetes: "):  # an error for the user, not a crash
        raise ClusterError(line.removeprefix("pybernetes: "))
    if not line:
        raise ClusterError("the supervisor has exited, and has logged no reason")
    raise ClusterError(f"the supervisor has exited. The last line of {log}: {line}")


def _give_up(spec: ClusterSpec, process: Mapping[str, Any], *, stops_cluster: bool) -> ClusterError:
    """Stop the cluster if asked to; return the error about the process that failed."""
    name = process["name"]
    text = f"{name} failed to start: {process['detail']}\nLog: {spec.logs / name}.log"
    # A store member that has lost its data can only be replaced while the other members run.
    if name in store_data.lost(spec):
        text += f"\nThe other members keep the cluster running. See {store_data.GUIDE}."
    elif stops_cluster:
        stop(spec)
    return ClusterError(text)
