"""The settings of a host that keep a feature from working, each with its fix.

An example of such a restriction is a kernel that forbids user namespaces. Events, container
statuses and the commands `up`, `why` and `doctor` all use these texts. An event or a status has
only a message to carry a restriction in, so the `parse_` functions recover it from there.
"""

import re
from typing import Final, NamedTuple

FIREWALL_REPORT: Final = "firewall.json"
"""The file in the proxy's data directory that lists firewall restrictions it cannot lift.

The proxy writes it before it becomes ready, and after each change of the host's firewall.
"""
NO_RAW_SOCKETS_MARKER: Final = "no-raw-sockets"
"""The file in the proxy's data directory that exists while NO_RAW_SOCKETS applies."""
RESTART: Final = "pybernetes down && pybernetes up"
USE_IMAGES: Final = f"{RESTART} --images always"
USE_POD_NETWORK: Final = f"{RESTART} --rootless-network isolated"
USE_FULL: Final = f"{USE_IMAGES} --rootless-network isolated"
"""The fix for what needs both defaults, such as several user IDs in a rootless pod."""
REFUSE_GAPS: Final = f"{RESTART} --accept-gap ''"
NEW_CLUSTER: Final = "pybernetes up --name other"
"""The fix for what an existing cluster cannot change."""
FULL_PATH: Final = '"$(command -v pybernetes)"'
"""The `pybernetes` command as sudo needs it: sudo's PATH lacks the virtualenv."""
WITHOUT_PRIVILEGES: Final = (
    "Without privileges, `up --images never` runs the host's programs without volumes if the kernel"
    " has Landlock, and `up --runtime fake` runs no containers"
)
THEN_RESTART: Final = " && echo Now restart the cluster"
"""Ends a fix that is shown in an event, where the name of the cluster to restart is unknown."""
USE_ROOT: Final = f"sudo {FULL_PATH} up --name root"
"""The fix that starts a second cluster as root, because a rootless one cannot be converted."""
_PERSIST: Final = " | sudo tee -a /etc/sysctl.d/60-pybernetes.conf"
"""The suffix that makes a `sysctl` command permanent.

After a reboot without user namespaces, the files that subordinate IDs own would be unusable.
"""


class Restriction(NamedTuple):
    """A host restriction and its fix."""

    cause: str
    """A clause without a final period."""
    fix: str
    """A shell command, or an instruction if no command can do it."""

    def __str__(self) -> str:
        return f"{self.cause}. Fix: {self.fix}"

    def with_effect(self, effect: str) -> Restriction:
        """Return the restriction with a clause before its cause that says what does not work."""
        return self._replace(cause=f"{effect}, because {self.cause}")


FIXES_IN_PYTEST: Final = {
    RESTART: "",
    NEW_CLUSTER: "",
    USE_POD_NETWORK: "remove full=False from the marker, and --pyb-rootless-network",
    USE_ROOT: "run pytest as root",
    REFUSE_GAPS: "remove accept_gaps from the marker, and --pyb-accept-gap",
}
"""What replaces a fix in a test, whose cluster is deleted before anyone reads the fix."""

# Settings.
ON_HOST_NETWORK: Final = Restriction("pods share the host's network", USE_POD_NETWORK)
HOST_PROGRAMS_OR_NETWORK: Final = Restriction(
    "this cluster uses the host's programs or network", USE_FULL
)

# Namespaces.
APPARMOR: Final = Restriction(
    "AppArmor restricts unprivileged user namespaces",
    f"sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0{_PERSIST}",
)
"""This fix works for any program.

A command that runs on the host itself suggests an AppArmor profile instead, if it can.
"""
USER_NAMESPACES_OFF: Final = Restriction(
    "unprivileged user namespaces are disabled",
    f"sudo sysctl kernel.unprivileged_userns_clone=1{_PERSIST}",
)
_NAMESPACE_KINDS: Final = ("user", "net", "mnt", "pid", "ipc", "uts")
_RAISED_LIMITS: Final = " ".join(f"user.max_{kind}_namespaces=65536" for kind in _NAMESPACE_KINDS)
NAMESPACE_LIMIT: Final = Restriction(
    "a limit on namespaces in /proc/sys/user is reached",
    f"sudo sysctl {_RAISED_LIMITS}{_PERSIST}",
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
    "the kernel or a security policy forbids user namespaces", USE_ROOT
)
NAMESPACES: Final = (
    APPARMOR,
    USER_NAMESPACES_OFF,
    NAMESPACE_LIMIT,
    UNPRIVILEGED_CONTAINER,
    SANDBOX,
    NAMESPACES_DENIED,
)
"""Every restriction that keeps containers from getting namespaces."""
LIFTABLE: Final = (APPARMOR.cause, USER_NAMESPACES_OFF.cause, NAMESPACE_LIMIT.cause)
"""The causes whose fix is a command, after which the same cluster only needs a restart."""

# File systems.
NOEXEC_MOUNT: Final = "mounted with noexec"
"""The words for a noexec file system.

They also end the start error of a container whose program is on such a file system.
"""

# Kernel modules.
NO_BRIDGE_FILTER: Final = Restriction(
    "the host has not loaded the kernel module br_netfilter", "sudo modprobe br_netfilter"
)

# Sockets.
NO_RAW_SOCKETS: Final = Restriction(
    "the proxy cannot use raw sockets or socket filters",
    "run Pybernetes with CAP_NET_RAW and CAP_NET_ADMIN, and outside any sandbox",
)

# cgroups.
CGROUPS_READ_ONLY: Final = Restriction(
    "/sys/fs/cgroup is not writable, as in an unprivileged container", UNPRIVILEGED_CONTAINER.fix
)
NO_CONTROLLERS: Final = Restriction(
    "the cpu or memory cgroup controller is not available",
    "boot with cgroup_enable=memory; in a container, have its engine delegate both controllers",
)
NO_DELEGATION: Final = Restriction("rootless limits need systemd with cgroup v2", USE_ROOT)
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
    "hostPID": Restriction("only root may mount the host's /proc", USE_ROOT),
    "hostUsers: false": Restriction("one user's IDs do not suffice for each pod", USE_ROOT),
    "privileged": HOST_PROGRAMS_OR_NETWORK,
    "mountPropagation: Bidirectional": Restriction("only root may mount on the host", USE_ROOT),
}

_WAITING: Final = re.compile(
    r"the container needs namespaces for \w+, but (?P<cause>.*?)\. Fix: .*"
)


def format_needs_root(field: str) -> str:
    """Return the message with which a rootless node refuses a key of NEEDS_ROOT."""
    return f"{field} is not supported on a rootless node, because {NEEDS_ROOT[field]}"


def parse_needs_root(message: str) -> tuple[str, Restriction] | None:
    """Return the field and the restriction of a message that ends with `format_needs_root`."""
    for field, restriction in NEEDS_ROOT.items():
        if message.endswith(format_needs_root(field)):
            return field, restriction
    return None


def format_waiting(feature: str, restriction: Restriction) -> str:
    """Return the status message of a container that waits; `feature` is one word."""
    return f"the container needs namespaces for {feature}, but {restriction}. {WITHOUT_PRIVILEGES}"


def parse_waiting(message: str) -> Restriction | None:
    """Return the restriction in a message of `format_waiting`; None for any other message.

    The whole message must match, because other messages can quote a pod's own text. The returned
    fix always comes from this module, never from the message.
    """
    match = _WAITING.fullmatch(message)
    if match is None:
        return None
    for restriction in NAMESPACES:
        if restriction.cause == match["cause"]:
            return restriction
    return None


def parse_requirement(message: str) -> str:
    """Return the clause of a message of `format_waiting` that says what the container needs."""
    requirement, _, _ = message.partition(", but ")
    return requirement


def parse_traced(message: str) -> tuple[str, Restriction] | None:
    """Split an event message "TEXT, because RESTRICTION"; return None for any other message.

    A container gets such an event when it runs under the system call tracer for lack of namespaces.
    The last restriction in the message counts, and its fix comes from this module.
    """
    restriction_by_text = {}
    for restriction in NAMESPACES:
        text, _, _ = message.rpartition(f", because {restriction.cause}. Fix: ")
        if text:
            restriction_by_text[text] = restriction
    if not restriction_by_text:
        return None
    longest = max(restriction_by_text, key=len)  # the last restriction has the most text before it
    return longest, restriction_by_text[longest]
