"""The tracer: the parent of a container's first process, which handles all its threads' stops.

A thread stops at a call (`_on_call`), and again as a changed one returns (`states.py`).
Changed arguments need memory in the thread: the tracer turns its first such call into mmap, and
then lets it repeat the call. The tracer passes signals on to the first process and exits with it,
and the kernel then kills the others. Each command that enters the container has a tracer of its
own, which stays for the command's background processes until the container exits.
Source: ptrace(2), seccomp(2).
"""

import _thread
import ctypes
import errno
import gc
import os
import select
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NoReturn

from pybernetes.linux import capabilities, namespaces, prctl
from pybernetes.linux.pids import exit_descriptor

from ...spec import Spec, StartError
from . import ids, kernel, metadata, paths, programs
from .kernel import CPU
from .mount_points import build_root
from .sockets import Sockets
from .states import Event, State
from .thread import Action, Rewrite, Thread, lay_out, ptrace

CONT, SYSCALL, GETEVENTMSG, GETSIGINFO, SEIZE, LISTEN = 7, 24, 0x4201, 0x4202, 0x4206, 0x4208
SI_TKILL = -6
OPTIONS = 0x10009F
"""PTRACE_O_TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE, TRACEEXEC, TRACESECCOMP, EXITKILL."""
FORK, VFORK, CLONE, EXEC, SECCOMP, STOP = 1, 2, 3, 4, 7, 128
SYSCALL_STOP, ALL_THREADS = signal.SIGTRAP | 0x80, 0x40000000
CLONE_VM, CLONE_THREAD = 0x100, 0x10000
SCRATCH_BYTES = 1 << 14
"""Enough for two paths. The stack will not do: that of a goroutine has no room."""
MMAP_ARGUMENTS = {0: 0, 2: 3, 3: 0x22, 4: -1, 5: 0}
"""Private anonymous memory that is readable and writable."""
NOT_PASSED_ON = {"CHLD", "KILL", "STOP", "SEGV", "BUS", "ILL", "FPE", "PIPE", "XFSZ"}


def is_allowed() -> bool:
    """Return whether the host lets a process trace its child and filter its calls."""

    def ask_tracer() -> None:
        _become_tracee({CPU.numbers["getuid"]: lambda _: 7})
        os._exit(os.getuid() != 7)

    return kernel.MACHINE in kernel.PROCESSORS and namespaces.succeeds(ask_tracer)


def enter(spec: Spec, container_pid: int) -> None:
    """Fork, and return in the traced child, which is root of the container. Raises StartError.

    `container_pid` is the tracer of the container's first process, which stands in for PID 1.
    """
    root = build_root(spec, container_pid)
    with_root = {**paths.HANDLERS, **metadata.HANDLERS, **programs.HANDLERS}
    with_root |= {"kill": ids.kill, "ptrace": ids.ptrace, "uname": ids.uname}
    handlers: dict[str, Callable[[Thread], Action]] = {
        **{name: partial(handler, root) for name, handler in with_root.items()},
        **ids.HANDLERS,
        **Sockets(root, spec).handlers(),
    }
    # The tracer and its tracees may inspect each other only with the same capabilities.
    capabilities.keep_now(spec.capabilities or ())
    numbered = {CPU.numbers[x]: handlers[x] for x in handlers.keys() & CPU.numbers}
    _become_tracee(numbered, None if container_pid == os.getpid() else container_pid)
    sys.meta_path.clear()  # from here on an import would run the image's code
    os.setsid()


def _become_tracee(
    handlers: dict[int, Callable[[Thread], Action]], container_pid: int | None = None
) -> None:
    if container_pid:  # the process that the shim waits for must exit before the tracer
        code, report = os.pipe()
        if os.fork():
            os.close(report)
            os._exit(ord(os.read(code, 1) or bytes([128 + signal.SIGKILL])))
    is_traced, has_seized = os.pipe()
    if pid := os.fork():
        try:
            ptrace(SEIZE, pid, 0, OPTIONS)
        except OSError as error:
            os.kill(pid, signal.SIGKILL)
            raise StartError(f"ptrace: {error.strerror}") from error
        if container_pid:
            os.dup2(report, 1)
        _trace(pid, Tracer(pid, handlers), container_pid)
    os.close(has_seized)
    os.read(is_traced, 1)  # returns when the tracer has closed its descriptors
    os.close(is_traced)
    prctl.prctl(prctl.SET_NO_NEW_PRIVS)
    prctl.load_seccomp(kernel.seccomp_filter(handlers))


def _trace(pid: int, tracer: "Tracer", container_pid: int | None) -> NoReturn:
    def pass_on(number: int, _frame: object) -> None:
        with suppress(ProcessLookupError):
            os.kill(pid, number)

    for number in signal.valid_signals() - {signal.Signals[f"SIG{x}"] for x in NOT_PASSED_ON}:
        signal.signal(number, pass_on)
    prctl.adopt_orphans()
    for name in os.listdir("/proc/self/fd"):
        if int(name) > 2:
            with suppress(OSError):  # that of the listing
                os.close(int(name))
    gc.freeze()
    gc.enable()
    code = 1
    try:
        if container_pid:
            _thread.start_new_thread(_exit_at, (exit_descriptor(container_pid),))
        code = tracer.run()
        if container_pid:
            os.write(1, bytes([code]))
            os.closerange(0, 3)
            with suppress(ChildProcessError):  # no thread is left
                while True:
                    tracer.run()
    except Exception as error:  # a bug; its traceback goes to the container's log
        sys.excepthook(type(error), error, error.__traceback__)
    finally:
        os._exit(code)


def _exit_at(descriptor: int) -> None:
    select.select([descriptor], [], [])
    os._exit(1)


class Tracer:
    """The threads of one container, or of one command that is run in it."""

    def __init__(self, first: int, handlers: dict[int, Callable[[Thread], Action]]) -> None:
        self._first = first
        self._handlers = handlers
        self._threads = Thread(first).all
        self._unknown: set[int] = set()
        """New threads that stopped before their parent reported them."""
        self._killed: Thread | None = None
        """The latest thread that a signal has ended, perhaps before it reported its child."""
        self._change = Event.FIRST_CHANGE
        """What changing a call leads to on this kernel."""

    def run(self) -> int:
        """Handle stops until the first process exits; return its exit code."""
        while True:
            tid, status = os.waitpid(-1, ALL_THREADS)
            thread = self._threads.get(tid)
            if not os.WIFSTOPPED(status):
                if tid == self._first:
                    code = os.waitstatus_to_exitcode(status)
                    return code if code >= 0 else 128 - code
                self._forget(tid)
                self._killed = thread if thread and os.WIFSIGNALED(status) else self._killed
                self._adopt_orphans()
            elif thread is None:
                self._unknown.add(tid)
                self._adopt_orphans()
            else:
                with suppress(ProcessLookupError):  # it was killed; its exit follows
                    self._on_stop(thread, os.WSTOPSIG(status), status >> 16)

    def _forget(self, tid: int) -> None:
        self._unknown.discard(tid)
        if thread := self._threads.pop(tid, None):
            thread.release()
            if thread.scratch[1]:
                thread.unused_scratch.append(thread.scratch)

    def _adopt_orphans(self) -> None:
        if self._killed is None:
            return
        for tid in [*self._unknown]:
            with (
                suppress(FileNotFoundError, ProcessLookupError),
                open(f"/proc/{tid}/status", "rb") as file,
            ):
                if (
                    b"\nTgid:\t%d\n" % tid in (text := file.read())
                    and b"\nPPid:\t%d\n" % os.getpid() in text
                ):
                    self._unknown.remove(Thread(tid, self._killed).tid)
                    ptrace(CONT, tid)

    def _on_stop(self, thread: Thread, number: int, event: int) -> None:
        if event == STOP and number != signal.SIGTRAP:  # by SIGSTOP, until SIGCONT
            ptrace(LISTEN, thread.tid)
            return
        if event == SECCOMP:
            self._on_call(thread)
        elif number == SYSCALL_STOP:
            self._on_entry_or_return(thread)
        elif event in (FORK, VFORK, CLONE):
            self._on_child(thread, _message(thread), is_vfork=event == VFORK)
        elif event == EXEC:  # whichever thread called it, it now has the process's ID
            former = self._threads.get(_message(thread), thread)
            self._forget(former.tid)
            thread = Thread(thread.tid, former)
            thread.credentials = former.after_exec
        is_signal = not event and number != SYSCALL_STOP and not self._is_freeze(thread, number)
        request = CONT if thread.state is State.RUNNING else SYSCALL
        ptrace(request, thread.tid, 0, number if is_signal else 0)

    def _is_freeze(self, thread: Thread, number: int) -> bool:
        """Return whether a signal is from `save`, and so only lasted while this tracer was stopped.

        gVisor would deliver it although SIGCONT has followed.
        """
        if number != signal.SIGSTOP:
            return False
        ptrace(GETSIGINFO, thread.tid, 0, info := (ctypes.c_int * 32)())
        code, sender = info[2], info[4]
        return bool(code == SI_TKILL and sender not in self._threads)

    def _on_child(self, parent: Thread, tid: int, *, is_vfork: bool) -> None:
        child, flags = Thread(tid, parent), CLONE_VM if is_vfork else 0
        with suppress(ProcessLookupError):
            flags = parent.arguments[0] if parent.load_call() == CPU.numbers["clone"] else flags
        if flags & CLONE_THREAD:
            child.pid, child.view = parent.pid, parent.view
        if flags & CLONE_VM:
            child.unused_scratch = parent.unused_scratch
        else:  # it has a copy of the memory
            child.scratch = parent.scratch
        if tid in self._unknown:
            self._unknown.remove(tid)
            with suppress(ProcessLookupError):
                ptrace(CONT, tid)

    def _on_call(self, thread: Thread) -> None:
        handler = self._handlers.get(thread.load_call())  # the program may have its own filter
        try:
            action = handler(thread) if handler else None
            if isinstance(action, Rewrite) and (action.arguments or action.after):
                self._rewrite(thread, action)
                return
        except OSError as error:
            action = -(error.errno or errno.EIO)
        except (OverflowError, ValueError):  # an address or a path that no call accepts
            action = -errno.EFAULT
        thread.attempt = 0
        if isinstance(action, int):
            thread.release()
            thread.skip_call(action)

    def _rewrite(self, thread: Thread, rewrite: Rewrite) -> None:
        if not thread.scratch[1] and thread.unused_scratch:
            thread.scratch = thread.unused_scratch.pop()
        address, size = thread.scratch
        arguments, memory = lay_out(rewrite.arguments, address)
        if len(memory) > size or self._change is Event.FIRST_CHANGE:
            size = max(SCRATCH_BYTES, 2 * len(memory))
            thread.change_call({**MMAP_ARGUMENTS, 1: size}, CPU.numbers["mmap"])
            rewrite = Rewrite({}, partial(_on_mmap, thread, size, thread.attempt))
        elif arguments:
            if memory:
                thread.write(address, memory)
            thread.change_call(arguments, rewrite.number)
        thread.after = rewrite.after
        thread.advance(self._change)

    def _on_entry_or_return(self, thread: Thread) -> None:
        value, is_entry = thread.result(), thread.state is State.ENTERING
        if thread.state is State.PROBING:  # mmap returns neither of these
            is_entry = value in (0, -errno.ENOSYS)
            self._change = Event.CHANGE_BEFORE_ENTRY if is_entry else Event.CHANGE
        thread.advance(Event.ENTRY if is_entry else Event.RETURN)
        if is_entry:
            return
        thread.release()
        try:
            result = thread.after(value) if thread.after else value
        except OSError as error:
            result = -(error.errno or errno.EIO)
        thread.attempt = thread.attempt + 1 if result is None else 0
        thread.finish_call(result)


def _on_mmap(thread: Thread, size: int, attempt: int, result: int) -> int | None:
    if result < 0:
        return result
    thread.scratch, thread.attempt = (result, size), attempt - 1  # this was no attempt
    return None


def _message(thread: Thread) -> int:
    value = ctypes.c_ulong()
    ptrace(GETEVENTMSG, thread.tid, 0, ctypes.byref(value))
    return value.value
