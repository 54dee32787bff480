"""Reads the actual user and groups of container processes from the kernel."""

from collections.abc import Iterable, Mapping
from pathlib import Path

from pybernetes.api.core_v1 import ContainerUser, LinuxContainerUser, Pod

from ..core.pods.observed import ContainerRun

EFFECTIVE = 1
"""The index of the effective ID in the Uid and Gid lines."""


def users(
    pod: Pod, runs: Iterable[ContainerRun], cached: Mapping[str, ContainerUser]
) -> dict[str, ContainerUser]:
    """Return each run's user by container ID; exited runs keep the one in `cached`."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    reported = {each.container_id: each.user for each in statuses if each.user is not None} | dict(
        cached
    )
    by_run: dict[str, ContainerUser] = {}
    for run in runs:
        user = reported.get(run.id) or (_user(run.pid) if run.pid else None)
        if user is not None:
            by_run[run.id] = user
    return by_run


def _user(pid: int) -> ContainerUser | None:
    try:
        text = Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    parts = [line.partition(":") for line in text.splitlines()]
    lines = {name: rest.split() for name, _, rest in parts}
    return ContainerUser(
        linux=LinuxContainerUser(
            uid=int(lines["Uid"][EFFECTIVE]),
            gid=int(lines["Gid"][EFFECTIVE]),
            supplemental_groups=tuple(int(each) for each in lines["Groups"]),
        )
    )
