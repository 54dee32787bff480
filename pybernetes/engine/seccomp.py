"""Compiles seccomp profiles in Docker's format into filters for the kernel.

Source: https://docs.docker.com/engine/security/seccomp, seccomp_rule_add(3).
"""

import base64
import ctypes
import json
import os
import struct
from collections.abc import Sequence
from itertools import product
from typing import Any, Final

from pybernetes.linux.memory_files import memory_file
from pybernetes.primitives.memo import memoized

LIBRARY = "libseccomp.so.2"
MACHINES: Final[dict[str, tuple[str, tuple[int, ...]]]] = {
    "x86_64": ("amd64", (0x40000003, 0x4000003E)),  # including its 32-bit ABIs
    "aarch64": ("arm64", (0x40000028,)),
    "riscv64": ("riscv64", ()),
    "ppc64le": ("ppc64le", ()),
    "s390x": ("s390x", ()),
}
"""By machine type: its architecture name in profiles, and the additional architectures that it
runs.
"""
ACTIONS: Final = {
    "SCMP_ACT_KILL": 0,
    "SCMP_ACT_KILL_THREAD": 0,
    "SCMP_ACT_KILL_PROCESS": 0x80000000,
    "SCMP_ACT_TRAP": 0x00030000,
    "SCMP_ACT_ERRNO": 0x00050000,
    "SCMP_ACT_LOG": 0x7FFC0000,
    "SCMP_ACT_ALLOW": 0x7FFF0000,
}
COMPARISONS = ("", "NE", "LT", "LE", "EQ", "GE", "GT", "MASKED_EQ")
EPERM, ENOSYS = 1, 38
NO_NEW_PRIVILEGES, OPTIMIZE, TREE = 3, 8, 2
"""libseccomp filter attributes: no_new_privs on load, and binary-tree optimization."""
UNKNOWN_CALL = -1
PERMISSIVE: Final = (ACTIONS["SCMP_ACT_ALLOW"], ACTIONS["SCMP_ACT_LOG"])
X32 = 0x4000003E
ARM_PRIVATE_CALLS = 0xF0000
"""The first syscall number that is not assigned chronologically: ARM's private syscalls, then
x32's.
"""
LOAD, IF_EQUAL, IF_GREATER, IF_AT_LEAST, RETURN = 0x20, 0x15, 0x25, 0x35, 0x06
NUMBER_OFFSET, ARCHITECTURE_OFFSET = 0, 4


@memoized
def compiled(text: str, capabilities: frozenset[str]) -> str:
    """Compile a profile to base64-encoded BPF. Raises ValueError if it is invalid."""
    try:
        library = ctypes.CDLL(LIBRARY)
    except OSError as error:
        raise ValueError(f"seccomp profiles need {LIBRARY}, which this node lacks") from error
    library.seccomp_init.restype = ctypes.c_void_p
    try:
        profile = json.loads(text)
        default = _action(profile["defaultAction"], profile.get("defaultErrnoRet", EPERM))
        context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(default)))
        try:
            _fill(library, context, profile, default, capabilities)
            guard = b"" if default in PERMISSIVE else _newer_calls_guard(library, profile)
            return base64.b64encode(guard + _exported(library, context)).decode()
        finally:
            library.seccomp_release(context)
    except (KeyError, TypeError, AttributeError, json.JSONDecodeError) as error:
        raise ValueError(f"not a seccomp profile: {error!r}") from error


def _fill(
    library: ctypes.CDLL,
    context: ctypes.c_void_p,
    profile: dict[str, Any],
    default: int,
    capabilities: frozenset[str],
) -> None:
    machine, others = MACHINES[os.uname().machine]
    for other in others:
        library.seccomp_arch_add(context, ctypes.c_uint32(other))
    library.seccomp_attr_set(context, NO_NEW_PRIVILEGES, 0)
    library.seccomp_attr_set(context, OPTIMIZE, TREE)
    for rule in profile.get("syscalls") or ():
        action = _action(rule["action"], rule.get("errnoRet", EPERM))
        if action == default or not _applies(rule, machine, capabilities):
            continue
        for name, tests in product(_names(rule), _alternatives(rule.get("args") or ())):
            number = library.seccomp_syscall_resolve_name(name.encode())
            if number == UNKNOWN_CALL:
                continue  # unknown to this libseccomp, or specific to another architecture
            code = library.seccomp_rule_add_array(
                context, ctypes.c_uint32(action), number, len(tests), b"".join(tests)
            )
            if code != 0:
                raise ValueError(f"seccomp rule of {name}: {os.strerror(-code)}")


def _names(rule: dict[str, Any]) -> list[str]:
    return list(rule.get("names") or [rule["name"]])


def _alternatives(comparisons: Sequence[dict[str, Any]]) -> list[list[bytes]]:
    """Return the comparisons of each rule to add; as in runc, repeated arguments are ORed."""
    tests = [_comparison(each) for each in comparisons]
    is_repeated = len({each["index"] for each in comparisons}) < len(tests)
    return [[each] for each in tests] if is_repeated else [tests]


def _newer_calls_guard(library: ctypes.CDLL, profile: dict[str, Any]) -> bytes:
    """Return instructions that fail calls newer than any in the profile with ENOSYS, as runc does.

    A C library tries new calls first, and falls back to old ones only on that error.
    """
    names = [name.encode() for rule in profile.get("syscalls") or () for name in _names(rule)]
    native = library.seccomp_arch_native() & 0xFFFFFFFF
    program: list[tuple[int, int, int, int]] = []
    for architecture in sorted({native, *MACHINES[os.uname().machine][1]} - {X32}):
        token = ctypes.c_uint32(architecture)
        numbers = (library.seccomp_syscall_resolve_name_arch(token, name) for name in names)
        newest = max((each for each in numbers if each < ARM_PRIVATE_CALLS), default=UNKNOWN_CALL)
        if newest >= 0:
            program += [
                (LOAD, 0, 0, ARCHITECTURE_OFFSET),
                (IF_EQUAL, 0, 4, architecture),
                (LOAD, 0, 0, NUMBER_OFFSET),
                (IF_GREATER, 0, 2, newest),
                (IF_AT_LEAST, 1, 0, ARM_PRIVATE_CALLS),
                (RETURN, 0, 0, ACTIONS["SCMP_ACT_ERRNO"] | ENOSYS),
            ]
    return b"".join(struct.pack("HBBI", *each) for each in program)


def _applies(rule: dict[str, Any], machine: str, capabilities: frozenset[str]) -> bool:
    includes, excludes = rule.get("includes") or {}, rule.get("excludes") or {}
    required = {each.removeprefix("CAP_") for each in includes.get("caps") or ()}
    excluded = {each.removeprefix("CAP_") for each in excludes.get("caps") or ()}
    return (
        machine in (includes.get("arches") or [machine])
        and machine not in (excludes.get("arches") or ())
        and required <= capabilities
        and not excluded & capabilities
    )


def _action(name: str, error: int) -> int:
    if name not in ACTIONS:
        raise ValueError(f"seccomp action {name} is not supported, only {', '.join(ACTIONS)}")
    return ACTIONS[name] | (error if name == "SCMP_ACT_ERRNO" else 0)


def _comparison(comparison: dict[str, Any]) -> bytes:
    """Pack an argument comparison (struct scmp_arg_cmp)."""
    operation = COMPARISONS.index(comparison["op"].removeprefix("SCMP_CMP_"))
    return struct.pack(
        "IIQQ", comparison["index"], operation, comparison["value"], comparison.get("valueTwo", 0)
    )


def _exported(library: ctypes.CDLL, context: ctypes.c_void_p) -> bytes:
    descriptor = memory_file("seccomp")
    with open(descriptor, "rb") as file:
        if code := library.seccomp_export_bpf(context, descriptor):
            raise ValueError(f"seccomp: {os.strerror(-code)}")
        file.seek(0)
        return file.read()
