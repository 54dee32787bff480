"""Host restrictions and their fixes, as events, `up`, `why` and `doctor` report them."""

import re
from typing import Final, NamedTuple

FIREWALL_REPORT: Final = "firewall.json"
"""In the proxy's data directory: the restrictions of the host's firewall that it cannot lift.

The proxy writes it before it becomes ready, and after each change of the host's firewall.
"""
RESTART: Final = "pybernetes down && pybernetes up"
USE_FULL: Final = f"{RESTART} --full"
FULL_PATH: Final = '"$(command -v pybernetes)"'
"""For sudo, whose PATH has no virtualenv."""
WITHOUT_PRIVILEGES: Final = (
    "Without privileges, `up --images never` runs the host's programs without volumes, and"
    " `up --runtime fake` runs no containers"
)
THEN_RESTART: Final = " && echo Now restart the cluster"
"""Ends a fix in an event, which cannot name the cluster."""
_USE_ROOT: Final = f"sudo {FULL_PATH} up --name root"
"""A second cluster: a rootless one cannot become root's."""
_PERSIST: Final = " | sudo tee -a /etc/sysctl.d/60-pybernetes.conf"
"""Follows a `sysctl`: after a reboot without namespaces, files of subordinate IDs are unusable."""


class Restriction(NamedTuple):
    """A host restriction and its fix."""

    cause: str
    """A clause without a final period."""
    fix: str
    """A shell command, or an instruction if no command can do it."""

    def __str__(self) -> str:
        return f"{self.cause}. Fix: {self.fix}"


# Namespaces.
APPARMOR: Final = Restriction(
    "AppArmor restricts unprivileged user namespaces",
    f"sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0{_PERSIST}",
)
"""The fix that holds for any program. On the host itself, a profile replaces it if possible."""
USER_NAMESPACES_OFF: Final = Restriction(
    "unprivileged user namespaces are disabled",
    f"sudo sysctl kernel.unprivileged_userns_clone=1{_PERSIST}",
)
NAMESPACE_LIMIT: Final = Restriction(
    "a limit on namespaces in /proc/sys/user is reached",
    "sudo sysctl "
    + " ".join(
        f"user.max_{each}_namespaces=65536" for each in ("user", "net", "mnt", "pid", "ipc", "uts")
    )
    + _PERSIST,
)
UNPRIVILEGED_CONTAINER: Final = Restriction(
    "Pybernetes runs in an unprivileged container, which forbids namespaces and mounts",
    "start that container with `docker run --privileged` (GitLab Runner: `privileged = true`)",
)
SANDBOX: Final = Restriction(
    "Pybernetes runs in a gVisor sandbox, which lacks the namespaces and cgroups for pods",
    "run it outside the sandbox",
)
NAMESPACES_DENIED: Final = Restriction(
    "the kernel or a security policy forbids user namespaces", _USE_ROOT
)
NAMESPACES: Final = (
    APPARMOR,
    USER_NAMESPACES_OFF,
    NAMESPACE_LIMIT,
    UNPRIVILEGED_CONTAINER,
    SANDBOX,
    NAMESPACES_DENIED,
)
LIFTABLE: Final = (APPARMOR.cause, USER_NAMESPACES_OFF.cause, NAMESPACE_LIMIT.cause)
"""The causes whose fix is a command, after which the same cluster only needs a restart."""

# File systems.
NOEXEC_MOUNT: Final = "mounted with noexec"
"""Also ends the start error of a container whose program is on such a file system."""

# Kernel modules.
NO_BRIDGE_FILTER: Final = Restriction(
    "the host has not loaded the kernel module br_netfilter", "sudo modprobe br_netfilter"
)

# cgroups.
CGROUPS_READ_ONLY: Final = Restriction(
    "/sys/fs/cgroup is not writable, as in an unprivileged container", UNPRIVILEGED_CONTAINER.fix
)
NO_CONTROLLERS: Final = Restriction(
    "the cpu or memory cgroup controller is not available",
    "boot with cgroup_enable=memory; in a container, have its engine delegate both controllers",
)
NO_DELEGATION: Final = Restriction("rootless limits need systemd with cgroup v2", _USE_ROOT)
NO_USER_MANAGER: Final = Restriction(
    "rootless limits need a login session or lingering", 'sudo loginctl enable-linger "$USER"'
)
NO_USER_BUS: Final = Restriction(
    "this user's systemd instance has no D-Bus",
    "sudo apt-get install dbus-user-session && systemctl --user start dbus.socket",
)
NOT_DELEGATED: Final = Restriction(
    "systemd does not delegate both the cpu and the memory controller to users",
    "sudo mkdir -p /etc/systemd/system/user@.service.d"
    " && printf '[Service]\\nDelegate=cpu memory pids\\n'"
    " | sudo tee /etc/systemd/system/user@.service.d/delegate.conf && sudo systemctl daemon-reload"
    " && echo Now reboot",
)
NO_SCOPE: Final = Restriction("this node was started without cgroups", RESTART)

# What a rootless node refuses, by the field that requests it.
NEEDS_ROOT: Final = {
    "hostPID": Restriction("only root may mount the host's /proc", _USE_ROOT),
    "hostUsers: false": Restriction("one user's IDs do not suffice for each pod", _USE_ROOT),
    "privileged": Restriction("this cluster was not started with --full", USE_FULL),
    "mountPropagation: Bidirectional": Restriction("only root may mount on the host", _USE_ROOT),
}

_WAITING: Final = re.compile(r"the container needs namespaces for \w+, but (.*?)\. Fix: .*")


def format_needs_root(field: str) -> str:
    """Return the message with which a rootless node refuses a key of NEEDS_ROOT."""
    return f"{field} is not supported on a rootless node, because {NEEDS_ROOT[field]}"


def parse_needs_root(message: str) -> tuple[str, Restriction] | None:
    """Return the field and the restriction of a message that ends with `format_needs_root`."""
    return next((x for x in NEEDS_ROOT.items() if message.endswith(format_needs_root(x[0]))), None)


def format_waiting(feature: str, restriction: Restriction) -> str:
    """Return the status message of a container that waits; `feature` is one word."""
    return f"the container needs namespaces for {feature}, but {restriction}. {WITHOUT_PRIVILEGES}"


def parse_waiting(message: str) -> Restriction | None:
    """Undo `format_waiting`. The whole message must match: others can quote a pod's own text.

    The fix is always this release's, not the message's.
    """
    match = _WAITING.fullmatch(message)
    return next((each for each in NAMESPACES if match and match[1] == each.cause), None)


def parse_traced(message: str) -> tuple[str, Restriction] | None:
    """Split the event "TEXT, because RESTRICTION" of a traced container; the fix is as above."""
    parts = ((message.rpartition(f", because {each.cause}. Fix: ")[0], each) for each in NAMESPACES)
    return max((each for each in parts if each[0]), key=lambda each: len(each[0]), default=None)
