"""Stops a container: the stop signal, the grace period, then SIGKILL."""

import asyncio
import os
import signal
from contextlib import suppress

from pybernetes.linux.pids import gone, read_proc_file

from .container import Container


def number_of(name: str) -> int:
    """Parse a signal such as `SIGINT`, `INT`, `2` or `SIGRTMIN+3`; empty means SIGTERM.

    Raises ValueError.
    """
    if name.isdigit():
        return int(name)
    base, _, offset = (name or "SIGTERM").upper().removeprefix("SIG").partition("+")
    try:
        return signal.Signals[f"SIG{base}"] + int(offset or 0)
    except KeyError as error:
        raise ValueError(f'invalid signal: "{name}"') from error


async def stop(container: Container, grace_s: float) -> None:
    """Stop a container if it is running, and wait until it has exited."""
    if (state := container.running()) is None:
        return
    spec = container.spec()
    steps = ((number_of(spec.stop_signal), grace_s), (signal.SIGKILL, None))
    for number, wait_s in steps:
        if wait_s == 0:
            continue
        try:
            _signal(state.pid, number, whole_group=not spec.mode.has_namespaces)
        except PermissionError:  # it is in the user namespace of a process that has died
            _signal(state.shim, signal.SIGKILL, whole_group=False)
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                return await gone(state.shim)


def ignores_stop_signal(container: Container) -> bool:
    """Return whether the kernel would drop a container's stop signal, as it does for `sleep`.

    The first process of a PID namespace gets only the signals that it catches, blocks or waits for.
    """
    pid = state.pid if (state := container.started()) else 0
    lines = (read_proc_file(pid, "status") or "").splitlines()
    status = {name: rest.split() for name, _, rest in (each.partition(":") for each in lines)}
    if status.get("NSpid", [""])[-1] != "1" or status["Threads"] != ["1"]:
        return False
    handled = int(status["SigCgt"][0], 16) | int(status["SigBlk"][0], 16)
    if handled >> (number_of(container.spec().stop_signal) - 1) & 1:
        return False
    waits_in = read_proc_file(pid, "wchan") or "0"
    return waits_in != "0" and "sig" not in waits_in  # such as tini, in sigtimedwait


def _signal(pid: int, number: int, *, whole_group: bool) -> None:
    """Send a signal, ignoring a process that has already exited."""
    with suppress(ProcessLookupError):
        os.kill(-pid if whole_group and os.getpgid(pid) == pid else pid, number)
