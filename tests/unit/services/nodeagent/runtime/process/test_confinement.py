"""Security contexts in the process runtime: capabilities, seccomp and user namespaces."""

import base64
import ctypes
import json
import os
import subprocess
import sys

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.engine.seccomp import LIBRARY, MACHINES, compiled
from pybernetes.engine.seccomp_default import runtime_default
from pybernetes.engine.spec import IDS_PER_NAMESPACE
from pybernetes.engine.stopping import number_of
from pybernetes.linux.seccomp_bpf import SYS_SECCOMP
from pybernetes.services.nodeagent.core.pods.capabilities import (
    DEFAULT,
    NAMES,
    capabilities,
    numbers,
)
from pybernetes.services.nodeagent.core.pods.security import Security, security_of
from pybernetes.services.nodeagent.runtime.process.sandbox import first_user
from tests.support.builders import pod_tree


@pytest.mark.parametrize(
    ("security", "granted"),
    [
        (Security(), DEFAULT),
        (Security(add=("NET_ADMIN",), drop=("KILL",)), DEFAULT - {"KILL"} | {"NET_ADMIN"}),
        (Security(add=("sys_time", "CAP_KILL", "FLY"), drop=("all",)), {"SYS_TIME"}),
        (Security(add=("ALL",), drop=("CHOWN",)), set(NAMES) - {"CHOWN"}),
        (Security(privileged=True, drop=("ALL",)), set(NAMES)),
    ],
)
def test_dropped_capabilities_take_precedence_over_added_ones(
    security: Security, granted: set[str]
) -> None:
    assert capabilities(security) == granted


def test_capability_numbers_match_the_kernel() -> None:
    assert numbers(["CHECKPOINT_RESTORE", "CHOWN", "SYS_ADMIN"]) == [0, 21, 40]


def test_default_seccomp_filter_is_smaller_with_more_capabilities() -> None:
    def size(*granted: str) -> int:
        text = json.dumps(runtime_default(granted))
        return len(base64.b64decode(compiled(text, frozenset(granted)).program))

    assert size() > size("SYS_ADMIN") > 0
    assert size() % 8 == 0, "instructions have eight bytes"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{", "not a seccomp profile"),
        ("[]", "not a seccomp profile"),
        ('{"defaultAction": "SCMP_ACT_NOTIFY"}', "action SCMP_ACT_NOTIFY is not supported"),
    ],
)
def test_invalid_seccomp_profile_raises_a_descriptive_error(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        compiled(text, frozenset())


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ({"op": "SCMP_CMP_ABOUT"}, "seccomp operator SCMP_CMP_ABOUT is unknown"),
        ({"value": -1}, "not a seccomp profile"),
        ({"index": "first"}, "not a seccomp profile"),
    ],
)
def test_malformed_seccomp_comparison_raises_a_descriptive_error(
    fault: dict[str, object], message: str
) -> None:
    comparison = {"index": 0, "op": "SCMP_CMP_EQ", "value": 1} | fault
    rule = {"names": ["socket"], "action": "SCMP_ACT_ERRNO", "args": [comparison]}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    with pytest.raises(ValueError, match=message):
        compiled(json.dumps(profile), frozenset())


def test_user_namespace_uid_ranges_do_not_overlap() -> None:
    firsts = [first_user(ip) for ip in ("10.0.1.1", "10.0.1.2", "10.0.255.253")]
    assert all(
        first >= IDS_PER_NAMESPACE and first + IDS_PER_NAMESPACE <= 1 << 32 for first in firsts
    )
    assert len({first // IDS_PER_NAMESPACE for first in firsts}) == len(firsts)


@pytest.mark.parametrize(
    ("name", "number"),
    [("", 15), ("SIGINT", 2), ("quit", 3), ("9", 9), ("SIGRTMIN+3", 37), ("SIGRTMAX-1", 63)],
)
def test_stop_signal_is_parsed_by_name_or_number(name: str, number: int) -> None:
    assert number_of(name) == number


@pytest.mark.parametrize(
    ("context", "profile"),
    [
        ({}, "RuntimeDefault"),
        ({"seccompProfile": {"type": "Unconfined"}}, "Unconfined"),
        ({"privileged": True}, "Unconfined"),
    ],
)
def test_seccomp_default_applies_to_containers_that_name_no_profile(
    context: dict[str, object], profile: str
) -> None:
    container = {"name": "main", "image": "app", "securityContext": context}
    pod = msgspec.convert(pod_tree(containers=[container]), Pod)
    assert security_of(pod, pod.spec.containers[0], seccomp_default=True).seccomp == profile


UNDER_PROFILE = """
import base64, ctypes, os, sys
from pybernetes.linux import prctl, seccomp_bpf
libc = ctypes.CDLL(None, use_errno=True)
prctl.prctl(prctl.SET_NO_NEW_PRIVS)
seccomp_bpf.load(base64.b64decode(sys.argv[1]))
for call in sys.argv[2:]:
    result = libc.syscall(*map(int, call.split()))
    os.write(1, b"%d " % (ctypes.get_errno() if result < 0 else 0))
os._exit(0)
"""


@pytest.mark.needs("libseccomp")
@pytest.mark.skipif(os.uname().machine != "x86_64", reason="uses the numbers of x86-64")
def test_seccomp_profile_semantics_match_runc() -> None:
    either = [{"index": 0, "op": "SCMP_CMP_EQ", "value": each} for each in (1, 2)]
    rules = [
        {"names": ["write", "brk", "mmap", "munmap", "exit_group"], "action": "SCMP_ACT_ALLOW"},
        {"names": ["umask"], "action": "SCMP_ACT_ALLOW", "args": either},
    ]
    profile = json.dumps({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": rules})
    umask = 95
    getpid = 39
    clone3 = 435
    calls = [f"{umask} 1", f"{umask} 2", f"{umask} 3", f"{getpid}", f"{clone3} 0 0"]
    command = [sys.executable, "-c", UNDER_PROFILE, compiled(profile, frozenset()).program, *calls]
    errors = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert errors == ["0", "0", "1", "1", "38"]  # EPERM, and ENOSYS for a newer syscall


def compiled_flags(names: object) -> int:
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "flags": names}
    return compiled(json.dumps(profile), frozenset()).flags


@pytest.mark.needs("libseccomp")
@pytest.mark.parametrize(
    ("names", "flags"),
    [
        (None, 0),
        (["SECCOMP_FILTER_FLAG_TSYNC"], 0),
        (["SECCOMP_FILTER_FLAG_LOG"], 2),
        (["SECCOMP_FILTER_FLAG_LOG", "SECCOMP_FILTER_FLAG_SPEC_ALLOW"], 6),
    ],
)
def test_seccomp_flags_become_the_kernels_bits(names: list[str] | None, flags: int) -> None:
    assert compiled_flags(names) == flags


@pytest.mark.needs("libseccomp")
@pytest.mark.parametrize("names", [["SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV"], [{}], 2])
def test_other_seccomp_flags_are_refused(names: object) -> None:
    with pytest.raises(ValueError, match=r"is not supported|must be a list"):
        compiled_flags(names)


@pytest.mark.needs("libseccomp")
@pytest.mark.parametrize("machine", MACHINES)
def test_the_number_of_the_seccomp_call_is_libseccomps(machine: str) -> None:
    library = ctypes.CDLL(LIBRARY)
    architecture = library.seccomp_arch_resolve_name(machine.encode())
    number = library.seccomp_syscall_resolve_name_arch(architecture, b"seccomp")
    assert SYS_SECCOMP[machine] == number
