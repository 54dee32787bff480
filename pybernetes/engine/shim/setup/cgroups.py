"""Puts a process into its container's cgroups, and sets its OOM score."""

from contextlib import suppress

from ...spec import Spec

THIS_PROCESS = "0"
"""The PID with which a process names itself in `cgroup.procs`."""


def join(spec: Spec) -> None:
    """Join the container's cgroups, and take its OOM score. Raises OSError."""
    for procs_file in spec.cgroups:
        with open(procs_file, "w") as file:
            file.write(THIS_PROCESS)
    if spec.oom_score is not None:
        set_oom_score(spec.oom_score)


def set_oom_score(score: int) -> None:
    """Set oom_score_adj. Without CAP_SYS_RESOURCE it cannot be lowered, and stays as it is."""
    with suppress(PermissionError), open("/proc/self/oom_score_adj", "w") as file:
        file.write(str(score))
