"""Applies the restrictions that hold for a container's processes, whatever their user.

Capabilities are dropped from the bounding set, so no process in the container can regain them; the
kernel derives the other sets on exec.
"""

import base64
import ctypes
import os
from collections.abc import Container, Iterable

from . import host
from .system import StartError, call
from .types import Spec

PR_CAPBSET_READ, PR_CAPBSET_DROP, PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS = 23, 24, 22, 38
SECCOMP_MODE_FILTER = 2
CAPABILITY_VERSION = 0x20080522
INSTRUCTION_BYTES = 8
CAP_SETPCAP, CAP_SYS_PTRACE, CAP_SYS_ADMIN = 8, 19, 21


class Filter(ctypes.Structure):
    """A BPF program (struct sock_fprog)."""

    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def confine(spec: Spec) -> None:
    """Apply the restrictions that need privileges; `finish` applies the rest."""
    if spec.get("apparmor"):
        lsm_path = "/proc/self/attr/apparmor/exec"  # the per-LSM path, for stacked modules
        with open(lsm_path if os.path.exists(lsm_path) else "/proc/self/attr/exec", "w") as file:
            file.write(f"exec {spec['apparmor']}")
    if spec.get("seccomp") and not loads_seccomp_late(spec):
        load(spec["seccomp"])
    if "capabilities" in spec and spec["mode"] != "plain" and spec["own_ids"]:
        retain_only(spec["capabilities"])
    if "capabilities" in spec and spec["mode"] == "plain" and os.geteuid() == 0:
        # An unprivileged container may lack CAP_SETPCAP.
        if host.is_isolated(spec) or in_bounding_set(CAP_SETPCAP):
            retain_only(spec["capabilities"])
        may_inspect = {CAP_SYS_PTRACE, CAP_SYS_ADMIN}.intersection(spec["capabilities"])
        # otherwise root could bypass the masked directories
        if host.is_isolated(spec) and not may_inspect:
            host.forbid_inspecting_others()


def finish(spec: Spec) -> None:
    """Apply the restrictions that must follow the switch to the container's user."""
    if "capabilities" in spec and not spec["own_ids"]:
        retain_only(spec["capabilities"])  # entering a user namespace grants all capabilities again
    # Without a user namespace, loading a seccomp filter requires no_new_privs.
    if spec.get("no_new_privileges") or (spec.get("seccomp") and spec["mode"] == "plain"):
        call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if spec.get("seccomp") and loads_seccomp_late(spec):
        load(spec["seccomp"])


def loads_seccomp_late(spec: Spec) -> bool:
    """Return whether the seccomp filter can be loaded after switching users.

    An earlier filter must allow more syscalls, but without no_new_privs, loading needs privileges.
    """
    return bool(spec.get("no_new_privileges") or spec["mode"] == "plain" or not spec["own_ids"])


def retain_only(allowed: Container[int]) -> None:
    """Permanently drop all capabilities except those in `allowed`."""
    number = 0
    while (is_bounded := in_bounding_set(number)) is not None:
        if is_bounded and number not in allowed:
            call("prctl", PR_CAPBSET_DROP, number, 0, 0, 0)
        number += 1
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0)
    data = (ctypes.c_uint32 * 6)()
    call("capget", header, data)
    # Clearing the inheritable set clears the ambient one; the others are recomputed on exec.
    data[2], data[5] = 0, 0
    call("capset", header, data)


def drop_now(allowed: Iterable[int]) -> None:
    """Give up the other capabilities at once; with no_new_privs, an exec does not restore them."""
    header, mask = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0), sum(1 << x for x in allowed)
    data = (ctypes.c_uint32 * 6)()
    call("capget", header, data)
    data[:] = [value & mask >> 32 * (index // 3) for index, value in enumerate(data)]
    call("capset", header, data)


def in_bounding_set(number: int) -> bool | None:
    """Return whether a capability is in the bounding set; None if the number is invalid."""
    try:
        return bool(call("prctl", PR_CAPBSET_READ, number, 0, 0, 0))
    except OSError:
        return None


def load(text: str) -> None:
    """Install a base64-encoded seccomp filter."""
    load_program(base64.b64decode(text))


def load_program(code: bytes) -> None:
    """Install a seccomp filter. Raises StartError."""
    filter_ = Filter(len(code) // INSTRUCTION_BYTES, code)
    try:
        call("prctl", PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.byref(filter_), 0, 0)
    except OSError as error:
        raise StartError(f"seccomp: {os.strerror(error.errno or 0)}") from error
