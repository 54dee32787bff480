"""Compiles seccomp profiles in Docker's format into filters for the kernel.

libseccomp compiles the rules that apply to this machine and to a container's capabilities. If the
profile denies calls by default, a few instructions of our own come first: see `_newer_calls_guard`.

Source: https://docs.docker.com/engine/security/seccomp, seccomp_rule_add(3).
"""

import base64
import ctypes
import errno
import json
import os
import struct
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Any, Final, NamedTuple

from pybernetes.linux.classic_bpf import (
    JUMP_IF_AT_LEAST,
    JUMP_IF_EQUAL,
    JUMP_IF_GREATER,
    LOAD_WORD,
    RETURN,
    instruction,
)
from pybernetes.linux.memory_files import memory_file
from pybernetes.linux.seccomp_bpf import ARCHITECTURE_OFFSET, NUMBER_OFFSET
from pybernetes.primitives.memo import memoized

LIBRARY = "libseccomp.so.2"

JsonObject = Mapping[str, Any]


class Machine(NamedTuple):
    """A CPU architecture. `MACHINES` has one for each name that `uname -m` reports."""

    name_in_profiles: str
    other_architectures: tuple[int, ...] = ()
    """The 32-bit ABIs whose programs the machine also runs."""


ARCH_X86 = 0x40000003
ARCH_X32 = 0x4000003E
ARCH_ARM = 0x40000028
MACHINES: Final = {
    "x86_64": Machine("amd64", (ARCH_X86, ARCH_X32)),
    "aarch64": Machine("arm64", (ARCH_ARM,)),
    "riscv64": Machine("riscv64"),
    "ppc64le": Machine("ppc64le"),
    "s390x": Machine("s390x"),
}
ACTIONS: Final = {
    "SCMP_ACT_KILL": 0,
    "SCMP_ACT_KILL_THREAD": 0,
    "SCMP_ACT_KILL_PROCESS": 0x80000000,
    "SCMP_ACT_TRAP": 0x00030000,
    "SCMP_ACT_ERRNO": 0x00050000,
    "SCMP_ACT_LOG": 0x7FFC0000,
    "SCMP_ACT_ALLOW": 0x7FFF0000,
}
PERMISSIVE_ACTIONS: Final = (ACTIONS["SCMP_ACT_ALLOW"], ACTIONS["SCMP_ACT_LOG"])
OPERATORS = ("", "NE", "LT", "LE", "EQ", "GE", "GT", "MASKED_EQ")
"""The members of enum scmp_compare, each at the index of its value. The enum starts at 1."""
FLAGS: Final = {
    "SECCOMP_FILTER_FLAG_TSYNC": 0,  # needs no bit, because the program starts with one thread
    "SECCOMP_FILTER_FLAG_LOG": 2,
    "SECCOMP_FILTER_FLAG_SPEC_ALLOW": 4,
}

# Attributes of a libseccomp filter, and the value that selects a binary search
ATTRIBUTE_NO_NEW_PRIVILEGES = 3
ATTRIBUTE_OPTIMIZE = 8
OPTIMIZE_BINARY_TREE = 2

UNKNOWN_CALL = -1
FIRST_ARM_PRIVATE_CALL = 0xF0000
"""The first number of ARM's private system calls. The numbers of x32 are higher still.

Below it are the ordinary calls, where a higher number means a newer call.
"""


class Filter(NamedTuple):
    """The arguments of seccomp(2)."""

    program: str
    """Base64-encoded BPF."""
    flags: int


NO_FILTER: Final = Filter(program="", flags=0)


@memoized
def compiled(text: str, capabilities: frozenset[str]) -> Filter:
    """Compile a profile. Raises ValueError if it is invalid."""
    library = _load_library()
    try:
        profile = json.loads(text)
        program = _compile_profile(library, profile, capabilities)
    except (KeyError, TypeError, AttributeError, struct.error, json.JSONDecodeError) as error:
        raise ValueError(f"not a seccomp profile: {error!r}") from error
    return Filter(base64.b64encode(program).decode(), _flags_of(profile))


def _flags_of(profile: JsonObject) -> int:
    names = profile.get("flags") or []
    if not isinstance(names, list):
        raise ValueError("not a seccomp profile: flags must be a list")
    flags = 0
    for name in map(str, names):
        if name not in FLAGS:
            raise ValueError(f"seccomp flag {name} is not supported, only {', '.join(FLAGS)}")
        flags |= FLAGS[name]
    return flags


def _load_library() -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(LIBRARY)
    except OSError as error:
        raise ValueError(f"seccomp profiles need {LIBRARY}, which this node lacks") from error
    library.seccomp_init.restype = ctypes.c_void_p
    library.seccomp_arch_native.restype = ctypes.c_uint32
    return library


def _compile_profile(
    library: ctypes.CDLL, profile: JsonObject, capabilities: frozenset[str]
) -> bytes:
    default_action = _encode_action(
        profile["defaultAction"], profile.get("defaultErrnoRet", errno.EPERM)
    )
    machine = MACHINES[os.uname().machine]
    rules = profile.get("syscalls") or ()
    with closing(_FilterBuilder(library, machine, default_action)) as builder:
        for rule in rules:
            action = _encode_action(rule["action"], rule.get("errnoRet", errno.EPERM))
            # libseccomp refuses a rule that has the default action.
            if action == default_action or not _applies(rule, machine, capabilities):
                continue
            for call_name in _call_names(rule):
                for comparisons in _alternatives(rule.get("args") or ()):
                    builder.add_rule(call_name, comparisons, action)
        program = builder.export()
    if default_action in PERMISSIVE_ACTIONS:
        return program
    return _newer_calls_guard(library, machine, rules) + program


class _FilterBuilder:
    """A filter context of libseccomp. Its methods raise ValueError."""

    def __init__(self, library: ctypes.CDLL, machine: Machine, default_action: int) -> None:
        self._library = library
        self._context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(default_action)))
        for architecture in machine.other_architectures:
            library.seccomp_arch_add(self._context, ctypes.c_uint32(architecture))
        library.seccomp_attr_set(self._context, ATTRIBUTE_NO_NEW_PRIVILEGES, 0)
        library.seccomp_attr_set(self._context, ATTRIBUTE_OPTIMIZE, OPTIMIZE_BINARY_TREE)

    def add_rule(self, call_name: str, comparisons: Sequence[bytes], action: int) -> None:
        """Take an action for a call whose arguments pass all the comparisons."""
        number = self._library.seccomp_syscall_resolve_name(call_name.encode())
        if number == UNKNOWN_CALL:
            return  # unknown to this libseccomp, or specific to another architecture
        result = self._library.seccomp_rule_add_array(
            self._context, ctypes.c_uint32(action), number, len(comparisons), b"".join(comparisons)
        )
        if result != 0:
            raise ValueError(f"seccomp rule of {call_name}: {os.strerror(-result)}")

    def export(self) -> bytes:
        """Return the BPF program."""
        with open(memory_file("seccomp"), "rb") as file:
            result = self._library.seccomp_export_bpf(self._context, file.fileno())
            if result != 0:
                raise ValueError(f"seccomp: {os.strerror(-result)}")
            file.seek(0)
            return file.read()

    def close(self) -> None:
        self._library.seccomp_release(self._context)


def _encode_action(name: str, error_number: int) -> int:
    if name not in ACTIONS:
        raise ValueError(f"seccomp action {name} is not supported, only {', '.join(ACTIONS)}")
    if name == "SCMP_ACT_ERRNO":
        return ACTIONS[name] | error_number
    return ACTIONS[name]


def _applies(rule: JsonObject, machine: Machine, capabilities: frozenset[str]) -> bool:
    """Return whether a container meets all that a rule includes, and nothing that it excludes."""
    includes = rule.get("includes") or {}
    excludes = rule.get("excludes") or {}
    required = {name.removeprefix("CAP_") for name in includes.get("caps") or ()}
    excluded = {name.removeprefix("CAP_") for name in excludes.get("caps") or ()}
    if includes.get("arches") and machine.name_in_profiles not in includes["arches"]:
        return False
    if excludes.get("arches") and machine.name_in_profiles in excludes["arches"]:
        return False
    return required <= capabilities and excluded.isdisjoint(capabilities)


def _call_names(rule: JsonObject) -> list[str]:
    return list(rule.get("names") or [rule["name"]])


def _alternatives(comparisons: Sequence[JsonObject]) -> list[list[bytes]]:
    """Return the comparisons of each libseccomp rule that a rule of a profile needs.

    As in runc, all must hold, but one is enough if an argument is compared more than once.
    """
    encoded = [_encode_comparison(comparison) for comparison in comparisons]
    argument_indexes = {comparison["index"] for comparison in comparisons}
    repeats_an_argument = len(argument_indexes) < len(comparisons)
    if repeats_an_argument:
        return [[comparison] for comparison in encoded]
    return [encoded]


def _encode_comparison(comparison: JsonObject) -> bytes:
    """Encode a struct scmp_arg_cmp."""
    name = comparison["op"].removeprefix("SCMP_CMP_")
    if name not in OPERATORS:
        raise ValueError(f"seccomp operator {comparison['op']} is unknown")
    operator = OPERATORS.index(name)
    return struct.pack(
        "IIQQ", comparison["index"], operator, comparison["value"], comparison.get("valueTwo", 0)
    )


def _newer_calls_guard(
    library: ctypes.CDLL, machine: Machine, rules: Sequence[JsonObject]
) -> bytes:
    """Return instructions that fail calls newer than any in the profile with ENOSYS, as runc does.

    A C library tries new calls first, and falls back to old ones only on that error.
    """
    names = [name.encode() for rule in rules for name in _call_names(rule)]
    # The kernel reports the calls of x32 as those of x86_64.
    architectures = {library.seccomp_arch_native(), *machine.other_architectures} - {ARCH_X32}
    program = []
    for architecture in sorted(architectures):
        architecture_id = ctypes.c_uint32(architecture)
        numbers = [
            library.seccomp_syscall_resolve_name_arch(architecture_id, name) for name in names
        ]
        ordinary_numbers = [number for number in numbers if 0 <= number < FIRST_ARM_PRIVATE_CALL]
        if ordinary_numbers:
            newest_number = max(ordinary_numbers)
            # Return ENOSYS for this architecture's ordinary calls above `newest_number`. For any
            # other call, a jump skips the rest of these six instructions.
            program += [
                instruction(LOAD_WORD, ARCHITECTURE_OFFSET),
                instruction(JUMP_IF_EQUAL, architecture, skip_unless=4),
                instruction(LOAD_WORD, NUMBER_OFFSET),
                instruction(JUMP_IF_GREATER, newest_number, skip_unless=2),
                instruction(JUMP_IF_AT_LEAST, FIRST_ARM_PRIVATE_CALL, skip_if=1),
                instruction(RETURN, ACTIONS["SCMP_ACT_ERRNO"] | errno.ENOSYS),
            ]
    return b"".join(program)
