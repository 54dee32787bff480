"""Applies the restrictions that hold for a container's processes, whatever their user.

Capabilities are dropped from the bounding set, so no process in the container can regain them; the
kernel derives the other sets on exec.
"""

import base64
import os

from pybernetes.linux import capabilities, prctl

from ..spec import Spec
from . import host


def confine(spec: Spec, *, has_own_ids: bool) -> None:
    """Apply the restrictions that need privileges; `finish` applies the rest."""
    if spec.apparmor:
        lsm_path = "/proc/self/attr/apparmor/exec"  # the per-LSM path, for stacked modules
        with open(lsm_path if os.path.exists(lsm_path) else "/proc/self/attr/exec", "w") as file:
            file.write(f"exec {spec.apparmor}")
    if spec.seccomp and not _loads_seccomp_late(spec, has_own_ids):
        prctl.load_seccomp(base64.b64decode(spec.seccomp))
    if spec.capabilities is None or not has_own_ids:
        return
    if spec.mode.has_namespaces:
        capabilities.keep_after_exec(spec.capabilities)
    elif os.geteuid() == 0:
        # An unprivileged container may lack CAP_SETPCAP.
        if host.is_isolated(spec) or capabilities.SETPCAP in capabilities.bounding_set():
            capabilities.keep_after_exec(spec.capabilities)
        may_inspect = {capabilities.SYS_PTRACE, capabilities.SYS_ADMIN} & {*spec.capabilities}
        if host.is_isolated(spec) and not may_inspect:  # or root could bypass the masks
            host.forbid_inspecting_others()


def finish(spec: Spec, *, has_own_ids: bool) -> None:
    """Apply the restrictions that must follow the switch to the container's user."""
    if spec.capabilities is not None and not has_own_ids:
        capabilities.keep_after_exec(spec.capabilities)  # entering a user namespace grants all
    # Without a user namespace, loading a seccomp filter requires no_new_privs. A tracer has set it.
    if spec.no_new_privileges or (spec.seccomp and not spec.mode.has_mounts):
        prctl.prctl(prctl.SET_NO_NEW_PRIVS)
    if spec.seccomp and _loads_seccomp_late(spec, has_own_ids):
        prctl.load_seccomp(base64.b64decode(spec.seccomp))


def _loads_seccomp_late(spec: Spec, has_own_ids: bool) -> bool:
    """Return whether the seccomp filter can be loaded after switching users.

    An earlier filter must allow more syscalls, but without no_new_privs, loading needs privileges.
    """
    return spec.no_new_privileges or not (spec.mode.has_namespaces and has_own_ids)
