"""The files that tell how each run of a container terminated.

A run's termination message file is mounted into the container. A node shutdown puts a marker file
beside it, so that a container that exits with 0 on its stop signal does not count as completed.
So does a node's power loss, because Docker and containerd outlive it, and report a SIGKILL.
"""

import os
from collections.abc import Iterable
from contextlib import aclosing
from pathlib import Path

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux.files import sync_directory

from ..core.pods import reboot
from ..core.pods.ephemeral_containers import all_containers
from ..core.pods.observed import ContainerRun, Observed, Phase
from ..core.pods.termination import (
    FILE_BYTES_MAX,
    LOG_LINES_MAX,
    falls_back_to_log,
    from_file,
    from_log,
)
from ..host.public_paths import set_mode
from ..runtime.protocol import BoundMount, ContainerRuntime
from ..volumes.files import MESSAGES

RUNS_KEPT = 2
# The suffixes of the marker files.
INTERRUPTED = ".interrupted"
POWERED_OFF = ".powered-off"


def create_message_file(
    pod_dir: Path,
    container: Container,
    attempt: int,
    other_mounts: Iterable[BoundMount],
    owners: OwnerKeeping,
) -> list[BoundMount]:
    """Create a run's termination message file, and delete the files of old runs.

    Return a list with the file's mount. The list is empty if the container has no
    terminationMessagePath, or if another mount already uses that path.
    """
    target = container.termination_message_path
    if not target or target in {other.target for other in other_mounts}:
        return []
    path = _message_path(pod_dir, container.name, attempt)
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
    for old in path.parent.iterdir():
        if int(old.stem) <= attempt - RUNS_KEPT:
            old.unlink()
    path.touch()
    set_mode(path, 0o666, owners)  # writable by any container user
    return [BoundMount(str(path), target, optional=True)]


def mark_interrupted(pod_dir: Path, runs: Iterable[ContainerRun]) -> None:
    """Record that a shutdown is about to stop these runs. Raises OSError."""
    for run in runs:
        sync_directory(_create_marker(pod_dir, run, INTERRUPTED).parent)


def mark_power_loss(pod_dir: Path, runs: Iterable[ContainerRun]) -> None:
    """Record that `pybernetes node stop` is about to kill these runs. Raises OSError."""
    for run in runs:
        _create_marker(pod_dir, run, POWERED_OFF)


def correct_for_reboot(pod_dir: Path, pod: Pod, observed: Observed) -> Observed:
    """Return a pod's observed state, corrected for the effects of a reboot.

    A run with a marker gets an unknown exit. A run that the runtime has lost is rebuilt from the
    pod's status.
    """
    runs = [*reboot.lost_runs(pod, observed)]
    for run in reboot.completed_runs(pod, observed):
        if _marker_path(pod_dir, run, INTERRUPTED).exists():
            runs.append(reboot.as_interrupted(run))
    for run in reboot.killed_runs(observed):
        if _marker_path(pod_dir, run, POWERED_OFF).exists():
            runs.append(reboot.as_powered_off(run))
    return observed.with_runs(runs) if runs else observed


async def read_messages(
    runtime: ContainerRuntime, pod_dir: Path, pod: Pod, observed: Observed, cached: dict[str, str]
) -> dict[str, str]:
    """Return each exited run's termination message, by run ID. `cached` is an earlier result."""
    by_run: dict[str, str] = {}
    for container in all_containers(pod):
        for run in observed.runs.get(container.name, ()):
            if run.phase is not Phase.EXITED or run.is_lost:  # a lost run has its message already
                continue
            if (message := cached.get(run.id)) is None:
                message = await _read_message(runtime, pod_dir, pod, container, run)
            by_run[run.id] = message
    return by_run


async def _read_message(
    runtime: ContainerRuntime, pod_dir: Path, pod: Pod, container: Container, run: ContainerRun
) -> str:
    """Read a run's termination message from its file, or else from its log.

    Kubernetes: `getTerminationMessage`.
    """
    written = _read_tail(_message_path(pod_dir, run.name, run.attempt))
    if not falls_back_to_log(container, run, written):
        return from_file(written)
    lines = runtime.logs(pod.metadata.uid, run.name, run.attempt, follow=False, tail=LOG_LINES_MAX)
    async with aclosing(lines):
        return from_log([line.text async for line in lines])


def _read_tail(path: Path) -> bytes:
    """Return the tail of a file; empty if it does not exist."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - FILE_BYTES_MAX))
            return file.read(FILE_BYTES_MAX)
    except FileNotFoundError:
        return b""


def _create_marker(pod_dir: Path, run: ContainerRun, suffix: str) -> Path:
    path = _marker_path(pod_dir, run, suffix)
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
    path.touch()
    return path


def _marker_path(pod_dir: Path, run: ContainerRun, suffix: str) -> Path:
    return _message_path(pod_dir, run.name, run.attempt).with_suffix(suffix)


def _message_path(pod_dir: Path, name: str, attempt: int) -> Path:
    return pod_dir / MESSAGES / name / str(attempt)
