"""Stops a container: the stop signal, the grace period, then SIGKILL.

A container has stopped once its shim is gone.
"""

import asyncio
import os
import re
import signal
from contextlib import suppress

from pybernetes.linux import apparmor_labels
from pybernetes.linux.pids import read_proc_file, read_status, wait_until_gone

from .container import Container
from .spec import Started


def number_of(name: str) -> int:
    """Parse a signal such as `SIGINT`, `INT`, `2` or `SIGRTMIN+3`; empty means SIGTERM.

    Raises ValueError.
    """
    if name.isdigit():
        return int(name)
    if not name:
        return signal.SIGTERM
    short_name = name.upper().removeprefix("SIG")
    base = re.split("[+-]", short_name)[0]
    offset = short_name.removeprefix(base)
    try:
        return signal.Signals[f"SIG{base}"] + int(offset or 0)
    except KeyError as error:
        raise ValueError(f'invalid signal: "{name}"') from error


async def stop(container: Container, grace_s: float) -> None:
    """Stop a container if it is running, and wait until it has exited."""
    started = container.running()
    if started is None:
        return
    spec = container.spec()
    stop_signal = number_of(spec.stop_signal)
    # Without a PID namespace, the other processes do not die with the first one.
    whole_group = not spec.mode.has_namespaces
    if grace_s != 0:
        _signal_container(started, stop_signal, whole_group=whole_group)
        with suppress(TimeoutError):
            async with asyncio.timeout(grace_s):
                await wait_until_gone(started.shim)
                return
    _signal_container(started, signal.SIGKILL, whole_group=whole_group)
    await wait_until_gone(started.shim)


def ignores_stop_signal(container: Container) -> bool:
    """Return whether the kernel would drop a container's stop signal, as it does for `sleep`.

    The first process of a PID namespace gets only the signals that it catches, blocks or waits for.
    The tracer follows the same rule.
    """
    started = container.started()
    if started is None:
        return False
    spec = container.spec()
    pid = _first_tracee(started.pid) if spec.mode.is_traced else started.pid
    if pid is None:
        return False
    status = read_status(pid)
    if "NSpid" not in status:  # the process has exited, or the kernel does not say
        return False
    innermost_pid = status["NSpid"].split()[-1]
    is_init = spec.has_own_init if spec.mode.is_traced else innermost_pid == "1"
    if not is_init:
        return False
    if status["Threads"] != "1":  # another thread may wait for the signal
        return False
    if _catches_or_blocks(status, number_of(spec.stop_signal)):
        return False
    return not _may_wait_for_signals(pid)


def _first_tracee(tracer_pid: int) -> int | None:
    """Return the first process of a traced container: the oldest child that its tracer traces."""
    children = read_proc_file(tracer_pid, f"task/{tracer_pid}/children") or ""
    for pid in map(int, children.split()):
        if read_status(pid).get("TracerPid") == str(tracer_pid):
            return pid
    return None


def _catches_or_blocks(status: dict[str, str], signal_number: int) -> bool:
    caught_mask = int(status["SigCgt"], 16)
    blocked_mask = int(status["SigBlk"], 16)
    signal_bit = 1 << (signal_number - 1)
    return bool((caught_mask | blocked_mask) & signal_bit)


def _may_wait_for_signals(pid: int) -> bool:
    """Return whether a process may be in a call such as sigtimedwait, as tini is."""
    kernel_function = read_proc_file(pid, "wchan")
    if not kernel_function or kernel_function == "0":  # the process runs, or the name is hidden
        return True
    return "sig" in kernel_function


def _signal_container(started: Started, signal_number: int, *, whole_group: bool) -> None:
    try:
        _send_signal(started.pid, signal_number, whole_group=whole_group)
    except PermissionError:
        # The container is in the user namespace of a process that has died. It dies with its shim.
        _send_signal(started.shim, signal.SIGKILL, whole_group=False)


def _send_signal(pid: int, signal_number: int, *, whole_group: bool) -> None:
    with suppress(ProcessLookupError):  # the process has already exited
        if whole_group and os.getpgid(pid) == pid:
            apparmor_labels.send_signal(os.killpg, pid, signal_number)
        else:
            apparmor_labels.send_signal(os.kill, pid, signal_number)
