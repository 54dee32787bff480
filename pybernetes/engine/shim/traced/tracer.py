"""Starts a tracer: the calling process becomes one, and its traced child carries on.

A *command* is run in an existing container, as by `kubectl exec`. Each process here is the parent
of the next:

    for a container:   shim -> tracer -> first process
    for a command:     shim -> relay -> tracer -> command

With Landlock, a fork of the container's command server takes the place of a command's shim.

A container's tracer passes signals on to the first process and exits with it, and the kernel then
kills the other processes. A command's tracer must stay for the command's background processes,
until the container exits. So the shim waits for a relay, which exits as soon as the command has.
"""

import _thread
import gc
import os
import resource
import select
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from pybernetes.linux import capabilities, namespaces, prctl, seccomp_bpf
from pybernetes.linux.pids import exit_descriptor

from ...spec import TRACED, Spec, StartError
from .. import exit_codes
from ..descriptors import STANDARD_STREAMS
from ..memory import requests as memory
from . import ptrace
from .call_filter import compile_filter
from .calls.table import handlers_by_number
from .confinement import confine
from .mount_points import build_root
from .processors import CPU, MACHINE, PROCESSORS
from .stops import Handlers, StopLoop

UNFORWARDED_SIGNALS = {
    # These cannot be caught.
    signal.SIGKILL,
    signal.SIGSTOP,
    # These are about the tracer itself.
    signal.SIGBUS,
    signal.SIGCHLD,
    signal.SIGFPE,
    signal.SIGILL,
    signal.SIGPIPE,
    signal.SIGSEGV,
    signal.SIGXFSZ,
}
RELAY_DESCRIPTOR = 1
"""Where a command's tracer keeps its pipe to the relay. A tracer needs no standard output."""
FAILURE_EXIT_CODE = 1
PROBE_UID = 7
"""An arbitrary result for getuid, which shows that a tracer has answered."""


def is_allowed() -> bool:
    """Return whether the host lets a process trace its child and filter its calls."""

    def try_tracing() -> None:
        sys.excepthook = lambda *_: None  # in this fork, a tracer's failure is a result, not a bug
        _become_tracee({CPU.numbers["getuid"]: lambda _: PROBE_UID}, Spec(TRACED))
        os._exit(0 if os.getuid() == PROBE_UID else FAILURE_EXIT_CODE)

    return MACHINE in PROCESSORS and namespaces.succeeds(try_tracing)


def enter(spec: Spec, container_pid: int, on_confined: Callable[[], None] = lambda: None) -> None:
    """Fork, and return in the traced child, which is root of the container. Raises StartError.

    `container_pid` is the tracer of the container's first process, which stands in for PID 1.
    To start a container, pass the caller's own PID; `on_confined` is then called before the fork.
    """
    root = build_root(spec, container_pid)
    handlers = handlers_by_number(root, spec)
    # The tracer and its tracees may inspect each other only with the same capabilities.
    capabilities.keep_now(spec.capabilities or ())
    if root.is_container_start:
        confine(root, spec)
        on_confined()
        _become_tracee(handlers, spec)
    else:
        _become_tracee(handlers, spec, container_tracer_pid=container_pid)
    os.setsid()


def _become_tracee(
    handlers: Handlers, spec: Spec, *, container_tracer_pid: int | None = None
) -> None:
    """Fork, and return in the traced child; the parent becomes its tracer, and never returns.

    `container_tracer_pid` is given only for a command.
    """
    relay_pipe = _fork_below_relay() if container_tracer_pid else None
    ready_reader, ready_writer = os.pipe()
    if child_pid := os.fork():
        _seize_or_kill(child_pid)
        if relay_pipe is not None:
            os.dup2(relay_pipe, RELAY_DESCRIPTOR)
        _run_tracer(child_pid, handlers, spec, container_tracer_pid)
    # Only the child gets here. It waits for the tracer, without which filtered calls would fail.
    # The read ends when the tracer closes the pipe, in `_close_inherited_descriptors`.
    os.close(ready_writer)
    os.read(ready_reader, 1)
    os.close(ready_reader)
    prctl.prctl(prctl.SET_NO_NEW_PRIVS)  # which loading a filter requires
    seccomp_bpf.load(compile_filter(handlers))


def _fork_below_relay() -> int:
    """Fork, and return the write end of a pipe in the child.

    The parent becomes the relay: it reads an exit code from the pipe, and exits with that code.
    """
    reader, writer = os.pipe()
    if os.fork() == 0:
        return writer
    os.close(writer)
    if exit_code := os.read(reader, 1):
        os._exit(ord(exit_code))
    os._exit(exit_codes.SIGNAL_BASE + signal.SIGKILL)  # the tracer's exit has killed the command


def _seize_or_kill(child_pid: int) -> None:
    """Attach to the child with ptrace. If that fails, kill the child and raise StartError."""
    try:
        ptrace.seize(child_pid)
    except OSError as error:
        os.kill(child_pid, signal.SIGKILL)
        raise StartError(f"ptrace: {error.strerror}") from error


def _run_tracer(
    child_pid: int, handlers: Handlers, spec: Spec, container_tracer_pid: int | None
) -> NoReturn:
    """Serve the tracees' system calls, and exit with the child's exit code.

    A command's tracer reports that code to the relay. It then stays until the command's background
    processes or the container have exited.
    """
    is_init = spec.has_own_init and not container_tracer_pid
    loop = StopLoop(child_pid, handlers, is_first_process=is_init)
    _forward_signals(child_pid)
    prctl.adopt_orphans()
    _close_inherited_descriptors()
    gc.freeze()  # a collection must not copy the memory pages that were inherited by forking
    gc.enable()
    exit_code = FAILURE_EXIT_CODE
    try:
        if container_tracer_pid:
            container_exited = exit_descriptor(container_tracer_pid)
            _thread.start_new_thread(_exit_when_readable, (container_exited,))
        exit_code = loop.run_until_child_exits()
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        is_first = container_tracer_pid is None
        exit_code = memory.final_exit_code(spec, exit_code, usage, is_first=is_first)
        if container_tracer_pid:
            os.write(RELAY_DESCRIPTOR, bytes([exit_code]))
            os.closerange(0, len(STANDARD_STREAMS))  # the client waits for the output's end
            loop.run_until_all_exit()
    except Exception as error:  # a bug; its traceback goes to the container's log
        sys.excepthook(type(error), error, error.__traceback__)
    finally:
        os._exit(exit_code)


def _forward_signals(child_pid: int) -> None:
    def forward(signal_number: int, _frame: object) -> None:
        with suppress(ProcessLookupError):
            os.kill(child_pid, signal_number)

    for signal_number in signal.valid_signals() - UNFORWARDED_SIGNALS:
        signal.signal(signal_number, forward)


def _close_inherited_descriptors() -> None:
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor not in STANDARD_STREAMS:
            with suppress(OSError):  # the listing's own descriptor is closed already
                os.close(descriptor)


def _exit_when_readable(descriptor: int) -> None:
    select.select([descriptor], [], [])
    os._exit(FAILURE_EXIT_CODE)
