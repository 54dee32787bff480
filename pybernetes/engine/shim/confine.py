"""Applies the restrictions that hold for a container's processes, whatever their user.

Capabilities are dropped from the bounding set, so no process in the container can regain them; the
kernel derives the other sets on exec.
"""

import base64
import os

from pybernetes.linux import capabilities, prctl

from ..spec import Spec
from . import host


def confine(spec: Spec) -> None:
    """Apply the restrictions that need privileges; `finish` applies the rest."""
    if spec.get("apparmor"):
        lsm_path = "/proc/self/attr/apparmor/exec"  # the per-LSM path, for stacked modules
        with open(lsm_path if os.path.exists(lsm_path) else "/proc/self/attr/exec", "w") as file:
            file.write(f"exec {spec['apparmor']}")
    if spec.get("seccomp") and not loads_seccomp_late(spec):
        prctl.load_seccomp(base64.b64decode(spec["seccomp"]))
    if "capabilities" in spec and spec["mode"] != "plain" and spec["own_ids"]:
        capabilities.keep_after_exec(spec["capabilities"])
    if "capabilities" in spec and spec["mode"] == "plain" and os.geteuid() == 0:
        # An unprivileged container may lack CAP_SETPCAP.
        if host.is_isolated(spec) or capabilities.SETPCAP in capabilities.bounding_set():
            capabilities.keep_after_exec(spec["capabilities"])
        may_inspect = {capabilities.SYS_PTRACE, capabilities.SYS_ADMIN}.intersection(
            spec["capabilities"]
        )
        # otherwise root could bypass the masked directories
        if host.is_isolated(spec) and not may_inspect:
            host.forbid_inspecting_others()


def finish(spec: Spec) -> None:
    """Apply the restrictions that must follow the switch to the container's user."""
    if "capabilities" in spec and not spec["own_ids"]:
        capabilities.keep_after_exec(
            spec["capabilities"]
        )  # entering a user namespace grants all capabilities again
    # Without a user namespace, loading a seccomp filter requires no_new_privs.
    if spec.get("no_new_privileges") or (spec.get("seccomp") and spec["mode"] == "plain"):
        prctl.prctl(prctl.SET_NO_NEW_PRIVS)
    if spec.get("seccomp") and loads_seccomp_late(spec):
        prctl.load_seccomp(base64.b64decode(spec["seccomp"]))


def loads_seccomp_late(spec: Spec) -> bool:
    """Return whether the seccomp filter can be loaded after switching users.

    An earlier filter must allow more syscalls, but without no_new_privs, loading needs privileges.
    """
    return bool(spec.get("no_new_privileges") or spec["mode"] == "plain" or not spec["own_ids"])
