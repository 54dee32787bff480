"""Handles the calls that concern the whole machine: its name, its processes and its audit log."""

import errno
import os
from socket import AF_NETLINK

from pybernetes.linux.mounting import is_below
from pybernetes.linux.pids import read_proc_file, read_status

from ....spec import Spec
from ...protocol import PROCESS_NAME
from ..actions import Action, Rewrite
from ..root import Root
from ..thread import Thread, as_int
from .file_arguments import HandlerWithRoot

UTSNAME_FIELD_BYTES = 65
"""The size of each field of struct utsname. The second field is the hostname."""
INIT_PID = 1
ALL_PROCESSES = -1


def _uname(root: Root, thread: Thread) -> Action:
    def replace_hostname(result: int) -> int:
        if result == 0:
            hostname_address = thread.arguments[0] + UTSNAME_FIELD_BYTES
            thread.write(hostname_address, root.hostname.ljust(UTSNAME_FIELD_BYTES, b"\0"))
        return result

    return Rewrite(arguments={}, on_return=replace_hostname)


def kill(root: Root, spec: Spec, thread: Thread) -> Action:
    """Keep a signal in the container. Landlock does that too, but only since Linux 6.12."""
    pid = as_int(thread.arguments[0])
    if pid == ALL_PROCESSES:  # the signal would reach the user's processes on the host
        raise root.refusals.refuse("a signal for all processes")
    if pid == INIT_PID:
        return Rewrite(arguments={0: root.container_pid})  # the container's first process
    if pid == 0 or pid in thread.all_threads or spec.host_pid:
        return None
    # A negative PID names a process group, whose leader decides.
    return -errno.EPERM if _is_outside(abs(pid), root, spec) else None


def _is_outside(pid: int, root: Root, spec: Spec) -> bool:
    """Return whether a process exists, and is in no container that this one may signal."""
    directory = os.path.dirname(spec.ports if spec.shares_processes else spec.scratch)
    status = read_status(pid)
    if not status:
        return False
    while status and pid != root.container_pid:
        # A container's processes descend from a shim, whose command line names its directory.
        arguments = (read_proc_file(pid, "cmdline") or "").split("\0")
        if status["Name"] == PROCESS_NAME and any(is_below(word, directory) for word in arguments):
            return False
        pid = int(status["PPid"])
        status = read_status(pid)
    return not status


def _ptrace(root: Root, _thread: Thread) -> Action:
    """Refuse, since a thread can have only one tracer."""
    raise root.refusals.refuse("ptrace")


def _audit_socket(_root: Root, thread: Thread) -> Action:
    """Act as a kernel without auditing. PAM and sshd give up if root may not write to its log.

    The seccomp filter has already checked that the protocol has the number of NETLINK_AUDIT.
    """
    family = as_int(thread.arguments[0])
    return -errno.EPROTONOSUPPORT if family == AF_NETLINK else None


HANDLERS: dict[str, HandlerWithRoot] = {
    "ptrace": _ptrace,
    "socket": _audit_socket,
    "uname": _uname,
}
