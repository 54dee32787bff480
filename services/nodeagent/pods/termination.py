"""The files that tell how a container terminated: its message, and the mark of a shutdown."""

import os
from collections.abc import Iterable
from contextlib import aclosing
from pathlib import Path

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux.files import sync_directory

from ..core.pods import reboot
from ..core.pods.observed import ContainerRun, Observed, Phase
from ..core.pods.termination import (
    FILE_BYTES_MAX,
    LOG_LINES_MAX,
    falls_back_to_log,
    from_file,
    from_log,
)
from ..core.volumes.ephemeral import all_containers
from ..host.public_paths import set_mode
from ..runtime.protocol import BoundMount, ContainerRuntime
from ..volumes.files import MESSAGES

RUNS_KEPT = 2


def mount(
    root: Path,
    container: Container,
    attempt: int,
    others: Iterable[BoundMount],
    owners: OwnerKeeping,
) -> list[BoundMount]:
    """Create a run's termination message file; return its mount, if one is needed."""
    target = container.termination_message_path
    if not target or target in {each.target for each in others}:
        return []
    path = _path(root, container.name, attempt)
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
    for old in path.parent.iterdir():
        if int(old.stem) <= attempt - RUNS_KEPT:
            old.unlink()
    path.touch()
    set_mode(path, 0o666, owners)  # writable by any container user
    return [BoundMount(str(path), target, optional=True)]


def mark_interrupted(root: Path, runs: Iterable[ContainerRun]) -> None:
    """Record that a shutdown is about to stop these runs. Raises OSError."""
    for run in runs:
        path = _mark(root, run)
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
        path.touch()
        sync_directory(path.parent)


def corrected(root: Path, pod: Pod, observed: Observed) -> Observed:
    """Return a pod's state with the runs that a reboot has interrupted or lost."""
    marked = (run for run in reboot.completed(pod, observed) if _mark(root, run).exists())
    runs = [*map(reboot.as_interrupted, marked), *reboot.lost_runs(pod, observed)]
    return observed.with_runs(runs) if runs else observed


async def messages(
    runtime: ContainerRuntime, root: Path, pod: Pod, observed: Observed, cached: dict[str, str]
) -> dict[str, str]:
    """Return the termination message of each exited run; `cached` holds earlier results."""
    by_run: dict[str, str] = {}
    for container in all_containers(pod):
        for run in observed.runs.get(container.name, ()):
            if run.phase is not Phase.EXITED or run.is_lost:  # its message is complete
                continue
            if (message := cached.get(run.id)) is None:
                message = await _message(runtime, root, pod, container, run)
            by_run[run.id] = message
    return by_run


async def _message(
    runtime: ContainerRuntime, root: Path, pod: Pod, container: Container, run: ContainerRun
) -> str:
    written = _read(_path(root, run.name, run.attempt))
    if not falls_back_to_log(container, run, written):
        return from_file(written)
    lines = runtime.logs(pod.metadata.uid, run.name, run.attempt, follow=False, tail=LOG_LINES_MAX)
    async with aclosing(lines):
        return from_log([each.text async for each in lines])


def _read(path: Path) -> bytes:
    """Return the tail of a file; empty if it does not exist."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - FILE_BYTES_MAX))
            return file.read(FILE_BYTES_MAX)
    except FileNotFoundError:
        return b""


def _mark(root: Path, run: ContainerRun) -> Path:
    return _path(root, run.name, run.attempt).with_suffix(".interrupted")


def _path(root: Path, name: str, attempt: int) -> Path:
    return root / MESSAGES / name / str(attempt)
