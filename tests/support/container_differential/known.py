"""The differences that the comparison accepts. The manual lists each of them.

A rule names keys, without the process, and may narrow them to values and to certain pods.
"""

import ctypes
import re
import resource
import subprocess
from collections.abc import Callable
from functools import cache
from typing import NamedTuple

from pybernetes.engine.seccomp import LIBRARY
from pybernetes.engine.seccomp_default import AF_ALG, AF_VSOCK
from pybernetes.engine.shim.namespaced.devices import NEVER_THE_HOSTS
from pybernetes.linux import capabilities

from .pods import Case

TOKEN_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"


class Difference(NamedTuple):
    key: str
    reference: str | None
    ours: str | None
    """None if the report lacks the key."""

    @property
    def path(self) -> str:
        return self.key.split()[-1]


class Rule(NamedTuple):
    keys: str
    """A regular expression."""
    applies: Callable[[Case, Difference], bool] = lambda _case, _difference: True


def is_known(mode: str, case: Case, difference: Difference) -> bool:
    _process, _, key = difference.key.partition(" ")
    rules = (*EVERYWHERE, *_of_old_containerd(), *BY_MODE[mode])
    return any(re.fullmatch(rule.keys, key) and rule.applies(case, difference) for rule in rules)


def _ours_is(*values: str | None) -> Callable[[Case, Difference], bool]:
    return lambda _case, difference: difference.ours in values


def _is_privileged(case: Case, _difference: Difference) -> bool:
    return "privileged" in case.container["securityContext"]


def _both_have_it(_case: Case, difference: Difference) -> bool:
    return None not in (difference.reference, difference.ours)


def _is_missing_host_device(case: Case, difference: Difference) -> bool:
    is_the_hosts = difference.path not in NEVER_THE_HOSTS
    return _is_privileged(case, difference) and is_the_hosts and difference.ours is None


def _guards_devices(case: Case, difference: Difference) -> bool:
    is_exempt = _is_privileged(case, difference) or difference.path == "/mnt/random"
    return difference.ours == "1" and not is_exempt


def _guards_memory_volume(case: Case, difference: Difference) -> bool:
    paths = [TOKEN_PATH]
    for volume, mount in zip(case.spec["volumes"], case.container["volumeMounts"], strict=True):
        if "secret" in volume or volume.get("emptyDir") == {"medium": "Memory"}:
            paths.append(mount["mountPath"])
    resolved_paths = [path.replace("/var/run/", "/run/").rstrip("/") for path in paths]
    return difference.ours == "1" and difference.path in resolved_paths


def _is_image_volume(case: Case, difference: Difference) -> bool:
    return difference.path in case.image_config.get("Volumes", ())


def _is_unlisted_image_volume(case: Case, difference: Difference) -> bool:
    return _is_image_volume(case, difference) and difference.ours is None


def _has_only_what_the_host_lacks(case: Case, difference: Difference) -> bool:
    of_host = sum(1 << number for number in capabilities.bounding_set())
    agrees = int(str(difference.ours), 16) & of_host == int(str(difference.reference), 16)
    return _is_privileged(case, difference) and agrees


def _is_our_soft_limit(_case: Case, difference: Difference) -> bool:
    """The reference has the soft limits of whoever runs the comparison."""
    fixed = {resource.RLIMIT_STACK: 8 << 20, resource.RLIMIT_CORE: 0, resource.RLIMIT_NOFILE: 65536}
    kind = int(difference.key.split()[-1])
    hard = int(str(difference.reference).split()[1])
    soft = fixed.get(kind, hard)
    if hard != resource.RLIM_INFINITY:
        soft = min(soft, hard)
    return difference.ours == f"{soft} {hard}"


def _calls(*names: str) -> str:
    library = ctypes.CDLL(LIBRARY)
    return "|".join(str(library.seccomp_syscall_resolve_name(name.encode())) for name in names)


@cache
def _of_old_containerd() -> tuple[Rule, ...]:
    """Return where the installed containerd differs from the newest, which we follow."""
    refused = _ours_is("Operation not permitted")
    crypto_sockets = Rule(f"seccomp {_calls('socket')} {AF_ALG:#x}", refused)  # 2.1 allows them
    if not re.search(r" v?1\.", subprocess.check_output(["containerd", "--version"], text=True)):
        return (crypto_sockets,)
    now_allowed = _calls("name_to_handle_at", "process_vm_readv", "process_vm_writev")
    now_denied = _calls(
        "io_uring_setup", "io_uring_enter", "io_uring_register", "set_mempolicy_home_node"
    )
    return (
        crypto_sockets,
        Rule(f"seccomp ({now_allowed}) 0", _ours_is(None)),
        Rule(f"seccomp ({now_denied}) 0", refused),
        Rule(f"seccomp {_calls('socket')} {AF_VSOCK:#x}", refused),
        Rule("mount ro /sys", _is_privileged),  # its sandbox made the whole sysfs read-only
    )


DEVICES = "/dev/(null|zero|full|random|urandom|tty)"
EVERYWHERE = (
    # Each cluster has its own Service network.
    Rule("env KUBERNETES_(SERVICE_HOST|PORT|PORT_443_TCP|PORT_443_TCP_ADDR)", _both_have_it),
    # docs/runtimes.md, "Differences between the process runtime and containerd"
    Rule(r"limit \d+", _is_our_soft_limit),
    Rule("status SigIgn", _ours_is("0" * 16)),  # the reference inherits what make ignores
    Rule("mount (noexec|nosuid) /dev/shm", _ours_is("1")),
    Rule("mount nodev .*", _guards_devices),
    Rule("mount nodev .*", _guards_memory_volume),
    Rule(f"mount (type|nosuid) {DEVICES}"),
    Rule(f"mount (ro|nodev|noexec) {DEVICES}", _ours_is("0")),
    Rule("mount type .*", _is_image_volume),
)
WITHOUT_ROOT = (
    # A privileged container has all capabilities, though only in its namespace, and no devices.
    Rule(r"capget \w+|status Cap(Prm|Eff|Bnd)", _has_only_what_the_host_lacks),
    Rule("(mode|owner) /dev/.*", _is_missing_host_device),
)
BY_MODE = {
    "root": (),
    # docs/rootless.md, "Differences from a root cluster"
    "rootless": (
        *WITHOUT_ROOT,
        Rule(f"owner (/proc|/sys|{DEVICES}|/mnt/random)", _ours_is("65534:65534")),
        Rule(f"mount (ro|noexec) {DEVICES}"),
        Rule(r"mount \w+ /proc/(interrupts|kcore|keys|latency_stats|timer_list)", _both_have_it),
        Rule("mode .*/serviceaccount/token", _ours_is("100644")),
        Rule("read .*/serviceaccount/token", _ours_is("ok")),
    ),
    # docs/unprivileged.md
    "traced": (
        *WITHOUT_ROOT,
        Rule("is PID 1"),
        Rule("reopen stdout", _ours_is("ok")),  # a pipe has no record of its owner
        Rule("status Seccomp", _ours_is("2")),
        Rule("clone3", _ours_is("Function not implemented")),
        Rule(r"mount \w+ /(proc|sys|dev)(/.*)?|size /dev.*|\w+ /dev/(console|core|mqueue|ptmx)"),
        Rule("mount (type|nodev|nosuid|noexec) .*"),
        Rule("mount ro .*", _is_unlisted_image_volume),
    ),
}
