"""The AppArmor profiles for a container that names none: ours, and those of other engines.

When an unconfined process executes a program, AppArmor applies the host's profile for that path,
also inside a container. A profile for /usr/sbin/mysqld would thus confine an image's MySQL.
Our profile prevents that: it allows everything, and its rule `file` makes programs inherit it.
"""

from typing import Final

DIRECTORY: Final = "/etc/apparmor.d"
"""apparmor.service loads its files at boot."""
CONTAINERS: Final = "pybernetes-containers"
CONTAINERS_PROFILE: Final = (
    f"abi <abi/3.0>, profile {CONTAINERS} flags=(attach_disconnected,mediate_deleted)"
    " { capability, dbus, file, mount, network, pivot_root, ptrace, signal, umount, unix, }"
)
"""The old `abi` leaves newer kinds of access unrestricted, such as `userns`.

A rule for those would be a syntax error for AppArmor 3.
"""
ENGINES_PROFILES: Final = ("docker-default", "cri-containerd.apparmor.d")
"""The default profiles that other engines load. Unlike ours, they restrict a container."""


def install_command(profile: str, file: str) -> str:
    """Return the shell command that writes and loads a profile, which has no single quote."""
    return f"printf '%s\\n' '{profile}' | sudo tee {file} && sudo apparmor_parser -r {file}"


CONTAINERS_COMMAND: Final = install_command(CONTAINERS_PROFILE, f"{DIRECTORY}/{CONTAINERS}")
