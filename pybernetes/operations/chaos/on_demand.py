"""`pybernetes chaos kill` and `pybernetes chaos freeze`: one fault of one named process."""

import asyncio
from contextlib import suppress

from pybernetes.cluster import hints, run_dir
from pybernetes.cluster.spec import ClusterSpec

from ..faults import service_faults
from . import interruption
from .options import check_duration


def kill(spec: ClusterSpec, name: str) -> None:
    """Kill a process, and say what happens next. Raises ClusterError."""
    service_faults.wait_running(spec, name)
    pid = service_faults.kill(spec, name)
    if run_dir.supervisor_pid(spec.run) is None:
        sequel = "Nothing restarts the services until you run `pybernetes up`."
    else:
        sequel = "The supervisor restarts it."
    _say(spec, f"Killed {name} (pid {pid}). {sequel}{_agent_hint(name, verb='stop')}")


def freeze(spec: ClusterSpec, name: str, seconds: float) -> None:
    """Freeze a process until the time is over, or the command is interrupted.

    The supervisor does not take it for hung meanwhile. Raises ClusterError.
    """
    check_duration("--seconds", seconds)
    service_faults.wait_running(spec, name)
    service_faults.check_not_paused(spec, name)
    with suppress(KeyboardInterrupt):  # a normal way to end the fault
        interruption.run(_keep_frozen(spec, name, seconds))


async def _keep_frozen(spec: ClusterSpec, name: str, seconds: float) -> None:
    try:
        pid = service_faults.pause(spec, name)
        hint = _agent_hint(name, verb="pause")
        _say(spec, f"Froze {name} (pid {pid}) for {seconds:g} s. Ctrl-C thaws it.{hint}")
        await asyncio.sleep(seconds)
    finally:
        with suppress(service_faults.Paused):  # then `pybernetes node heal` thaws the node's agent
            service_faults.check_node_is_up(spec, name)
            service_faults.thaw(spec, name)
            _say(spec, f"Thawed {name}.")


def _agent_hint(name: str, *, verb: str) -> str:
    if not name.startswith("node-"):
        return ""
    return f"\nThis spares its pods. To fail the whole node, use `pybernetes node {verb}`."


def _say(spec: ClusterSpec, text: str) -> None:
    print(hints.for_cluster(text, spec.data_dir), flush=True)
