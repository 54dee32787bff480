"""Puts a process into its container's cgroups, and sets its OOM score."""

import os
from contextlib import suppress

from pybernetes.formats import proc_files

from ...spec import Spec

THIS_PROCESS = "0"
"""The PID with which a process names itself in `cgroup.procs`."""


def join(spec: Spec, container_pid: int | None) -> None:
    """Join the container's cgroups, and take its OOM score. Raises OSError.

    For an exec command, `container_pid` is the host's PID of the container's first process.
    """
    for procs_file in spec.cgroups:
        try:
            _add_this_process(procs_file)
        except OSError:
            # On cgroup v2, a cgroup that gives controllers to its children takes no process.
            # systemd and dockerd do that to theirs. As in runc, an exec command then joins the
            # cgroup of the container's PID 1.
            nested = _find_below(procs_file, container_pid) if container_pid else None
            if nested is None:
                raise
            _add_this_process(nested)
    if spec.oom_score is not None:
        set_oom_score(spec.oom_score)


def set_oom_score(score: int, pid: int | str = "self") -> None:
    """Set oom_score_adj. Without CAP_SYS_RESOURCE it cannot be lowered, and stays as it is."""
    path = f"/proc/{pid}/oom_score_adj"  # `hidepid` hides it from another user namespace
    with suppress(PermissionError, FileNotFoundError), open(path, "w") as file:
        file.write(str(score))


def _add_this_process(procs_file: str) -> None:
    with open(procs_file, "w") as file:
        file.write(THIS_PROCESS)


def _find_below(procs_file: str, pid: int) -> str | None:
    """Return the `cgroup.procs` of the descendant cgroup that contains `pid`, if any."""
    listed_pid = _pid_in_container(pid)
    for parent, children, _files in os.walk(os.path.dirname(procs_file)):
        for child in children:
            candidate = f"{parent}/{child}/cgroup.procs"
            with suppress(FileNotFoundError), open(candidate) as file:  # it may just be removed
                if listed_pid in file.read().split():
                    return candidate
    return None


def _pid_in_container(pid: int) -> str:
    """Translate a PID of the host to the container's PID namespace.

    This process is already in that namespace, so a cgroup lists the container's PIDs to it.
    """
    with open(f"/proc/{pid}/status", "rb") as file:
        status = proc_files.parse_status(os.fsdecode(file.read()))
    return status.get("NSpid", str(pid)).split()[-1]  # a kernel without PID namespaces has no NSpid
