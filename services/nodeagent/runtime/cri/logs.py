"""The log files that a CRI runtime writes, in the same format as the process runtime's.

The path is ROOT/uid/container/attempt/log; rotated files are log.1, log.2 and so on.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import closing
from itertools import pairwise
from pathlib import Path

from pybernetes.engine.logs import POLL_S, LogReader
from pybernetes.linux.removal import remove_tree
from pybernetes.rpc.cri import v1_pb2 as pb

from ...core.node.settings import Settings
from ...core.resources.storage import Storage
from ...host import log_links
from ...host.disks import files_usage
from ..protocol import LogLine
from .client import CALL_TIMEOUT_S, CriClient, RpcError
from .messages import LOG, POD

ROTATE_INTERVAL_S = 10.0
"""Interval between checks for log rotation."""


class Logs:
    """The container logs of one node."""

    def __init__(self, root: Path, client: CriClient, settings: Settings) -> None:
        self.root = root
        self._client = client
        self._settings = settings

    def storage(self, uid: str) -> dict[str, Storage]:
        """Return the log disk usage of each container of a pod."""
        folders = (self.root / uid).glob("*")
        return {folder.name: Storage(logs=files_usage(folder.glob("*/log*"))) for folder in folders}

    async def read(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None
    ) -> AsyncGenerator[LogLine]:
        """Yield a log's lines, or the last `tail`; with `follow`, until the container exits."""
        with closing(LogReader(self._path(uid, name, attempt), tail)) as reader:
            if not follow:
                # Stop at the log's current size, even if the container keeps writing.
                for line in reader.read(reader.present_bytes):
                    yield line
                return
            while True:
                # checked first, so that no output is missed
                is_running = await self._is_running(uid, name, attempt)
                for line in reader.read():
                    yield line
                if not is_running:
                    return
                await asyncio.sleep(POLL_S)

    async def _is_running(self, uid: str, name: str, attempt: int) -> bool:
        return any(
            container.metadata.attempt == attempt and container.state == pb.CONTAINER_RUNNING
            for container in await self._client.containers(uid, name)
        )

    async def rotate(self) -> None:
        """Rotate oversized logs until cancelled."""
        while True:
            await asyncio.sleep(ROTATE_INTERVAL_S)
            try:
                containers = await self._client.containers()
                for container in containers:
                    if container.state == pb.CONTAINER_RUNNING:
                        await self._rotate_if_needed(container)
            except RpcError:  # the runtime is down, or the container has just exited
                continue

    async def _rotate_if_needed(self, run: pb.Container) -> None:
        uid = run.labels[POD]
        name = run.metadata.name
        attempt = run.metadata.attempt
        path = self._path(uid, name, attempt)
        if path.exists() and path.stat().st_size > self._settings.container_log_max_size:
            rotate_files(path, self._settings.container_log_max_files)
            request = pb.ReopenContainerLogRequest(container_id=run.id)
            await self._client.stub.ReopenContainerLog(request, timeout=CALL_TIMEOUT_S)
            # The run's log may also have a hard link at the path that the kubelet would use. That
            # link leads to the rotated file, so point it at the new one.
            for link in log_links.find(self.root.parent, uid, name, attempt):
                log_links.renew(link, path)

    def create_dir(self, uid: str, path: str) -> None:
        """Create the directory of a log file."""
        (self.root / uid / path).parent.mkdir(parents=True, exist_ok=True)

    def forget(self, uid: str, name: str, attempt: int) -> None:
        """Remove the log of a run."""
        remove_tree(self._path(uid, name, attempt).parent)

    def remove(self, uid: str) -> None:
        """Remove the logs of a pod."""
        remove_tree(self.root / uid)

    def _path(self, uid: str, name: str, attempt: int) -> Path:
        return self.root / uid / name / str(attempt) / LOG


def rotate_files(log: Path, files_max: int) -> None:
    """Rotate a log, keeping at most `files_max` files."""
    files = [log, *(log.with_name(f"{LOG}.{number}") for number in range(1, files_max))]
    for newer, older in reversed(list(pairwise(files))):
        if newer.exists():
            newer.replace(older)
