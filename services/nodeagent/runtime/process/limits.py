"""Applies the CPU and memory limits of the process runtime's containers.

A container gets a cgroup if its pod has one. Where no cgroup limits memory, the memory is
*measured* instead (`pybernetes.engine.shim.memory`). The container then has two limits: its own,
and its pod's. Each is a file in their directory.

Differs: with measured memory, the files in memory volumes are charged to the pod, and not to the
container that wrote them.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from pybernetes.engine.client import Engine
from pybernetes.engine.container import Container
from pybernetes.engine.memory_watcher import MemoryWatcher, write_limit
from pybernetes.engine.shim.memory.requests import Limit, is_limited, read_limit
from pybernetes.engine.spec import Spec
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ...cgroups.pods import POD_BELOW_USAGE, PodGroups
from ...core.pods.observed import Limits
from ...core.pods.resize import memory_decrease_error
from ..protocol import ContainerConfig, StartError
from .files import PodFiles, with_limits

LIMIT_FILE: Final = "memory-limit.json"
OOM_FILE: Final = "memory-events"
RESTART_DELAY_S: Final = 0.5
"""The pause after an error of the memory watcher, which the next one may meet too."""

log = get_logger("process-runtime")


class ContainerLimits:
    """The limits of one node's containers and pods."""

    def __init__(self, groups: PodGroups, engine: Engine, pods_dir: Path) -> None:
        self._groups = groups
        self._watcher = MemoryWatcher(engine, pods_dir, pods_dir.with_name("memory.sock"))
        self._applied_by_pod: dict[str, Limit] = {}
        self._refused_pods: set[str] = set()
        """The UIDs of the pods whose limit could not be lowered."""

    async def start(self) -> None:
        await self._watcher.take_over()

    async def keep_measuring(self) -> None:
        """Replace the memory watcher whenever it exits, until cancelled. Raises OSError."""
        while True:
            error = await self._watcher.wait_for_failure()
            log.warning("restarting the memory watcher", why=error or "it was killed")
            if error:
                await asyncio.sleep(RESTART_DELAY_S)
            await self._watcher.start()

    def close(self) -> None:
        self._watcher.close()

    async def add_to_spec(self, spec: Spec, files: PodFiles, config: ContainerConfig) -> Spec:
        """Prepare the limits of a container that is about to be created. Raises StartError."""
        pod_group = _cgroup_of(files)
        try:
            procs_files, oom_file = await in_thread(
                self._groups.add_container, pod_group, config.name, config.limits
            )
        except OSError as error:
            raise StartError("CreateContainerError", f"cgroup: {error}") from error
        spec = with_limits(spec._replace(cgroups=procs_files, oom=oom_file), config.limits)
        if self._groups.limits_memory(pod_group):
            return spec
        run = files.run(config.name, config.attempt)
        limit_path = _limit_path_of(run)
        spec = spec._replace(
            memory_limits=[str(limit_path), str(files.path / LIMIT_FILE)],
            memory_watcher=str(self._watcher.socket_path),
            oom=str(run.path / OOM_FILE),
        )
        try:
            await in_thread(limit_path.parent.mkdir, parents=True, exist_ok=True)
            await in_thread(write_limit, limit_path, Limit(config.limits.memory_bytes))
            if is_limited(spec):
                await self._watcher.start()
        except OSError as error:
            raise StartError("CreateContainerError", f"memory limit: {error}") from error
        return spec

    async def resize_container(self, files: PodFiles, run: Container, limits: Limits) -> None:
        """Change the limits of a running container. Raises StartError."""
        spec = run.spec()
        if "limits" not in spec.labels:  # an earlier release has started it without a cgroup
            raise StartError("ResizeError", "this node does not enforce cpu or memory limits")
        name = run.path.parent.name
        try:
            if spec.memory_limits:
                await self._resize_measured(run, limits)
            if pod_group := _cgroup_of(files):
                await in_thread(self._groups.resize, pod_group, name, limits)
        except OSError as error:
            raise StartError("ResizeError", str(error)) from error
        run.write_spec(with_limits(spec, limits))

    async def _resize_measured(self, run: Container, limits: Limits) -> None:
        path = _limit_path_of(run)
        current = Limits(memory_bytes=read_limit(str(path)).size_bytes)
        if current.memory_bytes == limits.memory_bytes:
            return
        used_bytes = await self._watcher.usage_bytes(path)
        if text := memory_decrease_error(run.path.parent.name, current, limits, used_bytes):
            raise StartError("ResizeError", text)
        await self._watcher.change_limit(path, Limit(limits.memory_bytes))

    async def limit_pod(self, files: PodFiles, size_bytes: int, volumes: Sequence[Path]) -> None:
        """Set the measured limit of a pod, unless it is a decrease below usage. Raises OSError."""
        uid = files.path.name
        limit = Limit(size_bytes, [*map(str, volumes), str(files.shm)]) if size_bytes else Limit()
        self._refused_pods.discard(uid)
        if self._applied_by_pod.get(uid) == limit:
            return
        path = files.path / LIMIT_FILE
        current = read_limit(str(path))
        if current != limit and not self._groups.limits_memory(_cgroup_of(files)):
            if not any(run.running() for run in files.all_runs()):
                await in_thread(write_limit, path, limit)
            elif await self._is_below_usage(path, current=current, desired=limit):
                self._refused_pods.add(uid)
                return
            else:
                await self._watcher.change_limit(path, limit)
        self._applied_by_pod[uid] = limit

    async def _is_below_usage(self, path: Path, *, current: Limit, desired: Limit) -> bool:
        is_decrease = not current.size_bytes or desired.size_bytes < current.size_bytes
        if not desired.size_bytes or not is_decrease:
            return False
        return desired.size_bytes <= await self._watcher.usage_bytes(path)

    def pod_error(self, uid: str) -> str:
        """Return why `limit_pod` has refused a limit; "" if it has not."""
        return POD_BELOW_USAGE if uid in self._refused_pods else ""

    def forget_pod(self, uid: str) -> None:
        self._applied_by_pod.pop(uid, None)
        self._refused_pods.discard(uid)


def _limit_path_of(run: Container) -> Path:
    """Return a container's limit. It is beside the runs, since it must exist before the new one."""
    return run.path.parent / LIMIT_FILE


def _cgroup_of(files: PodFiles) -> str:
    sandbox = files.sandbox()
    return sandbox.get("cgroup", "") if sandbox else ""
