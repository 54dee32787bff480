"""Where a node may create cgroups: anywhere as root, or rootless in a delegated systemd scope.

A scope is a cgroup that systemd manages for a group of processes. If it is delegated, its user may
create cgroups below it.

This module must be quick to import, because creating the scope is the first step of
`pybernetes up`. Source: systemd's CGROUP_DELEGATION.md.
"""

import hashlib
import os
import pwd
import re
from pathlib import Path
from typing import Final

from pybernetes.engine.host.user_namespace import host_ids
from pybernetes.formats.proc_files import CGROUP_V2
from pybernetes.linux import is_gvisor
from pybernetes.linux.pids import read_cgroups
from pybernetes.machinery import host_restrictions
from pybernetes.machinery.host_restrictions import Restriction

MOUNT: Final = Path("/sys/fs/cgroup")
SLICE: Final = "app.slice"
LEAF: Final = "init"
"""The name of the child cgroup to which the processes of a v2 cgroup are moved.

Only a cgroup without processes of its own can pass controllers on to its children.
"""
_SCOPE: Final = re.compile(rf"(?P<scope>.*/pybernetes-[0-9a-f]+-\d+\.scope)(/{LEAF})?")
"""Matches a cluster's scope, such as `.../pybernetes-3fa9-1234.scope`, or its LEAF child."""


def own_cgroup() -> str:
    """Return the cgroup v2 of this process; empty if there is none."""
    return read_cgroups("self").get(CGROUP_V2, "")


def own_scope() -> str:
    """Return the cgroup of the cluster's scope, if this process is one of its services."""
    match = _SCOPE.fullmatch(own_cgroup())
    return match["scope"] if match else ""


def user_manager() -> Path:
    """Return the cgroup directory of this user's systemd instance, which may not exist."""
    uid = host_ids().uid
    return MOUNT / f"user.slice/user-{uid}.slice/user@{uid}.service"


def scope_prefix(data_dir: Path) -> Path:
    """Return the cgroup directory of a cluster's scope, without its ending `-PID.scope`."""
    digest = hashlib.sha256(os.fsencode(data_dir)).hexdigest()[:10]
    return user_manager() / SLICE / f"pybernetes-{digest}"


def scopes_of(data_dir: Path) -> list[Path]:
    """Return the cgroup directories of a cluster's scopes, of which one at most has processes."""
    prefix = scope_prefix(data_dir)
    return list(prefix.parent.glob(f"{prefix.name}-*.scope"))


def user_bus() -> Path:
    """Return the socket of this user's D-Bus."""
    return Path(f"/run/user/{host_ids().uid}/bus")


def is_lingering() -> bool:
    """Return whether this user's systemd instance keeps running after logout."""
    try:
        return os.path.exists(f"/var/lib/systemd/linger/{pwd.getpwuid(host_ids().uid).pw_name}")
    except KeyError:
        return False


def scope_restriction() -> Restriction | None:
    """Return why a rootless cluster that this process starts gets no scope; None if it gets one."""
    if host_ids().uid == 0:  # root without privileges, as in a container
        return host_restrictions.CGROUPS_READ_ONLY
    if not (os.path.isdir("/run/systemd/system") and (MOUNT / "cgroup.controllers").exists()):
        return host_restrictions.NO_DELEGATION
    # Without lingering, the user's systemd stops at the last logout. So a cluster that cron or a
    # service has started would stop with some unrelated login session.
    is_logged_in = own_cgroup().startswith(f"/user.slice/user-{host_ids().uid}.slice/")
    if not (user_manager().is_dir() and (is_logged_in or is_lingering())):
        return host_restrictions.NO_USER_MANAGER
    return None if user_bus().exists() else host_restrictions.NO_USER_BUS


def missing_controllers(directory: Path) -> set[str]:
    """Return which of the cpu and memory controllers a cgroup v2 lacks."""
    return {"cpu", "memory"} - {*(directory / "cgroup.controllers").read_text().split()}


def restriction(*, is_privileged: bool) -> Restriction | None:
    """Return why a cluster started from here could not enforce CPU and memory limits, or None."""
    if is_gvisor():
        return host_restrictions.SANDBOX
    if not is_privileged:
        if no_scope := scope_restriction():
            return no_scope
        return host_restrictions.NOT_DELEGATED if missing_controllers(user_manager()) else None
    is_v2 = (MOUNT / "cgroup.controllers").exists()
    roots = [MOUNT] if is_v2 else [MOUNT / "cpu", MOUNT / "memory"]
    if not all(os.access(root, os.W_OK) for root in roots if root.exists()):
        return host_restrictions.CGROUPS_READ_ONLY
    has_controllers = not missing_controllers(MOUNT) if is_v2 else all(map(Path.exists, roots))
    return None if has_controllers else host_restrictions.NO_CONTROLLERS
