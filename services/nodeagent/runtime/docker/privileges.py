"""Translates a container's security context into Docker settings. Pure.

Source: Docker Engine API, HostConfig; moby, daemon/daemon_unix.go (parseSecurityOpt).
"""

from typing import Any

from ...core.pods.security import RUNTIME_DEFAULT, UNCONFINED, Security


def privileges(security: Security, seccomp: str) -> dict[str, Any]:
    """Return the security part of a HostConfig; `seccomp` is a Localhost profile's JSON."""
    options = ["no-new-privileges"] if security.no_new_privileges else []
    if security.seccomp == UNCONFINED:
        options.append("seccomp=unconfined")
    elif security.seccomp != RUNTIME_DEFAULT:
        options.append(f"seccomp={seccomp}")
    if security.apparmor == UNCONFINED:
        options.append("apparmor=unconfined")
    elif security.apparmor not in ("", RUNTIME_DEFAULT):
        options.append(f"apparmor={security.apparmor}")
    tree: dict[str, Any] = {
        "Privileged": security.privileged,
        "CapAdd": list(security.add),
        "CapDrop": list(security.drop),
        "SecurityOpt": options,
        "ReadonlyRootfs": security.read_only_root,
    }
    if not security.masked_proc:
        tree |= {"MaskedPaths": [], "ReadonlyPaths": []}
    return tree
