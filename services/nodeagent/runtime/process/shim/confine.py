"""Applies the restrictions that hold for a container's processes, whatever their user.

What root may do is a set of capabilities. Those that are taken out of the bounding set here, no
program of the container gets again: the kernel computes the rest when it starts one.
"""

import base64
import ctypes
import os
from collections.abc import Container

from . import host
from .system import StartError, call
from .types import Spec

PR_CAPBSET_READ, PR_CAPBSET_DROP, PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS = 23, 24, 22, 38
PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL = 47, 4
SECCOMP_MODE_FILTER = 2
CAPABILITY_VERSION = 0x20080522
INSTRUCTION_BYTES = 8
CAP_SETPCAP, CAP_SYS_PTRACE, CAP_SYS_ADMIN = 8, 19, 21


class Filter(ctypes.Structure):
    """A program for the kernel (struct sock_fprog)."""

    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def confine(spec: Spec) -> None:
    """Give up what the container may not have, while we still may; then `finish`."""
    if spec.get("apparmor"):
        own = "/proc/self/attr/apparmor/exec"  # beside other security modules'
        with open(own if os.path.exists(own) else "/proc/self/attr/exec", "w") as file:
            file.write(f"exec {spec['apparmor']}")
    if spec.get("seccomp") and not is_late(spec):
        load(spec["seccomp"])
    if "capabilities" in spec and spec["mode"] == "root" and not spec.get("users"):
        keep(spec["capabilities"])
    if "capabilities" in spec and spec["mode"] == "plain" and os.geteuid() == 0:
        # An unprivileged container may lack CAP_SETPCAP.
        if host.is_isolated(spec) or has_bound(CAP_SETPCAP):
            keep(spec["capabilities"])
        may_inspect = {CAP_SYS_PTRACE, CAP_SYS_ADMIN}.intersection(spec["capabilities"])
        if host.is_isolated(spec) and not may_inspect:  # or root could look behind the masks
            host.forbid_inspecting_others()


def finish(spec: Spec) -> None:
    """Do what has to be last, once we are the container's user."""
    if "capabilities" in spec and (spec["mode"] == "user" or spec.get("users")):
        keep(spec["capabilities"])  # who becomes another user there gets all anew
    # Without namespaces of our own, only who gives that up may judge system calls.
    if spec.get("no_new_privileges") or (spec.get("seccomp") and spec["mode"] == "plain"):
        call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if spec.get("seccomp") and is_late(spec):
        load(spec["seccomp"])


def is_late(spec: Spec) -> bool:
    """Say whether system calls can be judged once we are the container's user.

    The earlier a profile holds, the more it has to allow; but root needs its rights to load one.
    """
    return bool(spec.get("no_new_privileges") or spec["mode"] != "root" or spec.get("users"))


def keep(wanted: Container[int]) -> None:
    """Drop all capabilities but those whose numbers are wanted, for good."""
    number = 0
    while (has := has_bound(number)) is not None:
        if has and number not in wanted:
            call("prctl", PR_CAPBSET_DROP, number, 0, 0, 0)
        number += 1
    call("prctl", PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0)
    data = (ctypes.c_uint32 * 6)()
    call("capget", header, data)
    data[2], data[5] = 0, 0  # what programs may inherit; what we have ends with our own program
    call("capset", header, data)


def has_bound(number: int) -> bool | None:
    """Say whether a capability can be had; None: there is none of this number."""
    try:
        return bool(call("prctl", PR_CAPBSET_READ, number, 0, 0, 0))
    except OSError:
        return None


def load(text: str) -> None:
    """Let a program of the kernel's judge our system calls from now on."""
    code = base64.b64decode(text)
    filter_ = Filter(len(code) // INSTRUCTION_BYTES, code)
    try:
        call("prctl", PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.byref(filter_), 0, 0)
    except OSError as error:
        raise StartError(f"seccomp: {os.strerror(error.errno or 0)}") from error
