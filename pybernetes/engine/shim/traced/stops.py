"""The tracer's main loop: waits for a thread to stop, handles the stop, and resumes the thread.

    a thread stops at                the tracer
    a filtered call                  asks the call's handler, and carries out its action
    the return of a changed call     restores the registers (`states.py`)
    a fork or a clone                gives the child what it inherits
    an exec                          starts the thread afresh, with the program's credentials
    a signal                         delivers the signal, unless PID 1 would not get it

An argument of a `Rewrite` may name one of the tracer's descriptors by its link in /proc. Such a
*lent* descriptor is closed when the call ends.

Changed arguments, such as paths, need a buffer in the thread's memory. So the tracer turns a
thread's first such call into an mmap, and then lets the thread repeat the call. The tracer's very
first change is always that mmap, which tells Linux from gVisor (see `states.py`).

A new thread's first stop may arrive before its parent's report of the fork. The thread then stays
stopped until that report, because its credentials are unknown.
Source: ptrace(2), seccomp(2).
"""

import errno
import os
import signal
from collections.abc import Mapping
from contextlib import suppress

from pybernetes.formats.proc_files import parse_status

from .. import exit_codes
from . import ptrace
from .actions import Rewrite, encode_arguments
from .processors import CPU
from .states import Event, State
from .thread import NO_BUFFER, ArgumentBuffer, Handler, Thread

WAIT_FOR_THREADS_TOO = 0x40000000
"""The flag __WALL of waitpid."""
CLONE_VM = 0x100
CLONE_THREAD = 0x10000
PROT_READ_WRITE = 0x3
MAP_PRIVATE_ANONYMOUS = 0x22
BUFFER_BYTES_MIN = 16 << 10
"""Enough for two paths. The stack will not do as a buffer: a goroutine's has no room."""
STOP_REQUESTS = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
"""The signals that other processes send, and that end a process without a handler."""

Handlers = Mapping[int, Handler]
"""The handler of each traced system call, by the call's number."""


class StopLoop:
    """Serves the threads of one container, or of one command that has entered it."""

    def __init__(self, child_pid: int, handlers: Handlers, *, is_first_process: bool) -> None:
        """`is_first_process` says whether the child would be PID 1 in a container."""
        self._child_pid = child_pid
        self._first_pid = child_pid if is_first_process else None
        self._handlers = handlers
        first_thread = Thread(child_pid)
        self._threads = first_thread.all_threads
        """The traced threads by TID. Each new `Thread` adds itself to this dictionary."""
        self._unreported_tids: set[int] = set()
        """New threads that stopped before their parent reported them."""
        self._last_killed: Thread | None = None
        """The latest thread that a signal has ended, perhaps before it reported its child."""
        self._change_event = Event.FIRST_CHANGE
        """The event that a thread gets when its call is changed.

        It is FIRST_CHANGE until the probe has shown the kernel's kind; then CHANGE on Linux, and
        CHANGE_BEFORE_ENTRY in gVisor.
        """

    def run_until_child_exits(self) -> int:
        """Handle stops until the tracer's own child exits, and return its exit code."""
        while True:
            tid, status = os.waitpid(-1, WAIT_FOR_THREADS_TOO)
            if not os.WIFSTOPPED(status):
                if tid == self._child_pid:
                    return exit_codes.of_status(status)
                self._on_exit(tid, status)
            elif thread := self._threads.get(tid):
                try:
                    self._on_stop(thread, os.WSTOPSIG(status), status >> ptrace.EVENT_SHIFT)
                except ProcessLookupError:  # the thread was killed meanwhile; its exit follows
                    continue
            else:
                self._unreported_tids.add(tid)
                self._resume_orphans()

    def run_until_all_exit(self) -> None:
        """Handle the stops of the processes that the child has left behind."""
        with suppress(ChildProcessError):  # no thread is left
            while True:  # a later process may get the child's PID
                self.run_until_child_exits()

    def _on_exit(self, tid: int, status: int) -> None:
        if os.WIFSIGNALED(status) and tid in self._threads:
            self._last_killed = self._threads[tid]
        self._forget(tid)
        self._resume_orphans()

    def _forget(self, tid: int) -> None:
        """Drop a thread, and leave its buffer to the other threads of its address space."""
        self._unreported_tids.discard(tid)
        if thread := self._threads.pop(tid, None):
            thread.close_lent_descriptor()
            if thread.buffer is not NO_BUFFER:
                thread.spare_buffers.append(thread.buffer)

    def _resume_orphans(self) -> None:
        """Resume new processes whose parent was killed during the fork, and so never reports it."""
        if self._last_killed is None:
            return
        for tid in list(self._unreported_tids):
            if _is_adopted_process(tid):
                self._resume_if_waiting(Thread(tid, parent=self._last_killed))

    def _resume_if_waiting(self, new_thread: Thread) -> None:
        if new_thread.tid in self._unreported_tids:
            self._unreported_tids.remove(new_thread.tid)
            with suppress(ProcessLookupError):
                ptrace.request(ptrace.CONT, new_thread.tid)

    def _on_stop(self, thread: Thread, stop_signal: int, ptrace_event: int) -> None:
        signal_to_deliver = 0
        if ptrace_event == ptrace.EVENT_SECCOMP:
            self._on_call(thread)
        elif stop_signal == ptrace.SYSCALL_STOP:
            self._on_entry_or_return(thread)
        elif ptrace_event in (ptrace.EVENT_FORK, ptrace.EVENT_VFORK, ptrace.EVENT_CLONE):
            self._on_fork(thread, is_vfork=ptrace_event == ptrace.EVENT_VFORK)
        elif ptrace_event == ptrace.EVENT_EXEC:
            thread = self._on_exec(thread)
        elif ptrace_event == ptrace.EVENT_STOP and stop_signal != signal.SIGTRAP:
            ptrace.request(ptrace.LISTEN, thread.tid)  # job control: stay stopped until SIGCONT
            return
        elif not ptrace_event and not self._drops(thread, stop_signal):
            signal_to_deliver = stop_signal
        # A thread is RUNNING unless its call was changed. SYSCALL stops it again at that call's
        # entry or return.
        resume_request = ptrace.CONT if thread.state is State.RUNNING else ptrace.SYSCALL
        ptrace.request(resume_request, thread.tid, 0, signal_to_deliver)

    def _drops(self, thread: Thread, stop_signal: int) -> bool:
        """Return whether a signal must not be delivered.

        The kernel gives PID 1 only the signals that it has a handler for. A signal that a thread
        waits for, as with sigtimedwait, causes no stop.
        """
        if thread.pid == self._first_pid and stop_signal in STOP_REQUESTS:
            return not _has_handler(thread.tid, stop_signal)
        return self._is_outdated_freeze(thread, stop_signal)

    def _is_outdated_freeze(self, thread: Thread, stop_signal: int) -> bool:
        """Return whether a signal is the SIGSTOP with which `pybernetes save` froze the container.

        Such a signal comes from outside the container. The tracer was frozen too, so the freeze is
        over by the time that it sees the signal. gVisor would still deliver it.
        """
        if stop_signal != signal.SIGSTOP:
            return False
        sender = ptrace.tgkill_sender(thread.tid)
        return sender is not None and sender not in self._threads

    def _on_fork(self, parent: Thread, *, is_vfork: bool) -> None:
        """Register a new thread or process, whose TID is the message of the ptrace event."""
        child = Thread(ptrace.event_message(parent.tid), parent)
        flags = CLONE_VM if is_vfork else 0
        with suppress(ProcessLookupError):  # the child must run even if its parent was just killed
            if parent.load_call() == CPU.numbers["clone"]:
                flags = parent.arguments[0]
        if flags & CLONE_THREAD:
            child.pid = parent.pid
            child.paths = parent.paths
        if flags & CLONE_VM:
            child.spare_buffers = parent.spare_buffers
        else:  # the child has its own copy of the buffer, at the same address
            child.buffer = parent.buffer
        self._resume_if_waiting(child)

    def _on_exec(self, leader: Thread) -> Thread:
        """Return the new program's thread. Whichever thread called exec, it has the leader's ID."""
        caller = self._threads.get(ptrace.event_message(leader.tid), leader)
        self._forget(caller.tid)
        thread = Thread(leader.tid, parent=caller)
        thread.credentials = caller.credentials_after_exec
        return thread

    def _on_call(self, thread: Thread) -> None:
        """Run the handler of the call at which a thread has stopped, and carry out its action."""
        # A filter of the program's own may stop the thread at a call that has no handler.
        handler = self._handlers.get(thread.load_call())
        try:
            action = handler(thread) if handler else None
            if isinstance(action, Rewrite) and (action.arguments or action.on_return):
                self._rewrite_call(thread, action)
                return
        except OSError as error:
            action = -(error.errno or errno.EIO)
        except OverflowError, ValueError:  # an address or a path that no call accepts
            action = -errno.EFAULT
        thread.repetitions = 0
        if isinstance(action, int):
            thread.close_lent_descriptor()
            thread.skip_call(action)

    def _rewrite_call(self, thread: Thread, rewrite: Rewrite) -> None:
        """Change the thread's call, or first make it allocate a buffer that is large enough."""
        if thread.buffer is NO_BUFFER and thread.spare_buffers:
            thread.buffer = thread.spare_buffers.pop()
        register_values, buffer_content = encode_arguments(rewrite.arguments, thread.buffer.address)
        needs_probe = self._change_event is Event.FIRST_CHANGE
        if needs_probe or len(buffer_content) > thread.buffer.size:
            _allocate_buffer_first(thread, size=max(BUFFER_BYTES_MIN, 2 * len(buffer_content)))
        else:
            if buffer_content:
                thread.write(thread.buffer.address, buffer_content)
            if register_values:
                thread.change_call(register_values, rewrite.call_number)
            thread.on_return = rewrite.on_return
        thread.advance(self._change_event)

    def _on_entry_or_return(self, thread: Thread) -> None:
        """Pass over the entry of a changed call, or finish or repeat the call at its return."""
        kernel_result = thread.read_result()
        if thread.state is State.PROBING:
            is_entry = kernel_result in (0, -errno.ENOSYS)  # mmap returns neither of these
            self._change_event = Event.CHANGE_BEFORE_ENTRY if is_entry else Event.CHANGE
        else:
            is_entry = thread.state is State.ENTERING
        if is_entry:
            thread.advance(Event.ENTRY)
            return
        thread.advance(Event.RETURN)
        thread.close_lent_descriptor()
        try:
            result = thread.on_return(kernel_result) if thread.on_return else kernel_result
        except OSError as error:
            result = -(error.errno or errno.EIO)
        if result is None:
            thread.repetitions += 1
            thread.repeat_call()
        else:
            thread.repetitions = 0
            thread.finish_call(result)


def _allocate_buffer_first(thread: Thread, *, size: int) -> None:
    """Replace the current call with an mmap, after which the thread repeats the call."""

    def keep_buffer(result: int) -> int | None:
        if result < 0:
            return result
        thread.buffer = ArgumentBuffer(address=result, size=size)
        thread.repetitions -= 1  # the handler has not asked for the coming repetition
        return None

    mmap_arguments = (0, size, PROT_READ_WRITE, MAP_PRIVATE_ANONYMOUS, -1, 0)
    thread.change_call(dict(enumerate(mmap_arguments)), CPU.numbers["mmap"])
    thread.on_return = keep_buffer


def _read_status(tid: int) -> Mapping[str, str]:
    """Return the fields of a thread's status; none if the thread has exited."""
    try:
        with open(f"/proc/{tid}/status", "rb") as file:
            return parse_status(os.fsdecode(file.read()))
    except FileNotFoundError, ProcessLookupError:
        return {}


def _has_handler(tid: int, signal_number: int) -> bool:
    """Return whether a thread catches a signal; True if the kernel does not say, as gVisor's."""
    caught_mask = _read_status(tid).get("SigCgt")
    return caught_mask is None or bool(int(caught_mask, 16) & 1 << (signal_number - 1))


def _is_adopted_process(tid: int) -> bool:
    """Return whether a thread leads a process whose parent is now the tracer."""
    status = _read_status(tid)
    is_leader = status.get("Tgid") == str(tid)
    return is_leader and status.get("PPid") == str(os.getpid())
