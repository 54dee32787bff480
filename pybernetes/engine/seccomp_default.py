"""The seccomp profile RuntimeDefault. Source: containerd, contrib/seccomp (DefaultProfile).

Differs: containerd lists the calls that it allows, and this profile lists the others. So a call
that is newer than both lists is allowed here, where containerd makes it fail with ENOSYS.
"""

import errno
from collections.abc import Collection
from typing import Any, Final

from pybernetes.linux import namespaces

Rule = dict[str, Any]

ALWAYS_DENIED: Final = """
add_key keyctl request_key io_uring_enter io_uring_register io_uring_setup userfaultfd
kexec_file_load kexec_load migrate_pages move_pages pivot_root swapoff swapon
_sysctl afs_syscall create_module get_kernel_syms getpmsg nfsservctl putpmsg query_module security
sysfs tuxcall uselib ustat vm86 vm86old vserver
"""
ALLOWED_BY: Final = {
    "BPF": "bpf",
    "DAC_READ_SEARCH": "open_by_handle_at",
    "PERFMON": "perf_event_open",
    "SYSLOG": "syslog",
    "SYS_ADMIN": """
        bpf fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie mount mount_setattr
        move_mount open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname setns
        syslog umount umount2 unshare
    """,
    "SYS_BOOT": "reboot",
    "SYS_CHROOT": "chroot",
    "SYS_MODULE": "delete_module finit_module init_module",
    "SYS_NICE": "get_mempolicy mbind set_mempolicy set_mempolicy_home_node",
    "SYS_PACCT": "acct",
    "SYS_PTRACE": "kcmp pidfd_getfd process_madvise",
    "SYS_RAWIO": "ioperm iopl",
    "SYS_TIME": "clock_settime clock_settime64 settimeofday stime",
    "SYS_TTY_CONFIG": "vhangup",
}
"""The calls that are denied unless the container has a capability that lists them."""
AF_ALG = 38
AF_VSOCK = 40
WHOLE_INT = 0xFFFFFFFF
NAMESPACE_FLAGS: Final = (
    namespaces.MOUNT,
    namespaces.CGROUP,
    namespaces.UTS,
    namespaces.IPC,
    namespaces.USER,
    namespaces.PID,
    namespaces.NET,
)
PER_LINUX32 = 1 << 3
UNAME26 = 1 << 17
DENIED_PERSONALITIES: Final = sorted({1 << bit for bit in range(31)} - {PER_LINUX32, UNAME26})
"""The bits that personality(2) may not set: each of the bits 0 to 30, except the two above."""
PERSONALITY_QUERY = 1 << 31
"""Set in the argument -1, which queries the personality, and in no real personality."""


def runtime_default(capabilities: Collection[str]) -> dict[str, Any]:
    """Return the profile for a container with these capabilities, in Docker's format."""
    denied = set(ALWAYS_DENIED.split())
    for calls in ALLOWED_BY.values():
        denied.update(calls.split())
    for capability in capabilities:
        denied.difference_update(ALLOWED_BY.get(capability, "").split())
    rules: list[Rule] = [{"names": sorted(denied), "action": "SCMP_ACT_ERRNO"}]
    for family in (AF_ALG, AF_VSOCK):
        rules.append(deny_if("socket", mask=WHOLE_INT, bits=family))
    # Deny a call that has the flag set, unless the query bit is set too.
    for flag in DENIED_PERSONALITIES:
        rules.append(deny_if("personality", mask=flag | PERSONALITY_QUERY, bits=flag))
    if "SYS_ADMIN" not in capabilities:
        for flag in NAMESPACE_FLAGS:
            rules.append(deny_if("clone", mask=flag, bits=flag))
        # Seccomp cannot inspect clone3's flags. On ENOSYS, programs fall back to clone.
        rules.append({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS})
    return {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": rules}


def deny_if(call: str, *, mask: int, bits: int) -> Rule:
    """Return a rule that denies a call if its first argument, masked, equals `bits`."""
    comparison = {"index": 0, "op": "SCMP_CMP_MASKED_EQ", "value": mask, "valueTwo": bits}
    return {"names": [call], "action": "SCMP_ACT_ERRNO", "args": [comparison]}
