"""The log files that a CRI runtime writes, in the same format as the process runtime's.

LOGS/uid/container/attempt/log, and log.1, log.2 and so on, which are older.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from shutil import rmtree

from pybernetes.rpc.cri import v1_pb2 as pb

from ... import log_links
from ...core.node.settings import Settings
from ...core.resources.storage import Storage
from ...node.disks import files_usage
from ..process.logs import POLL_S, LogReader
from ..protocol import LogLine
from .client import CALL_TIMEOUT_S, CriClient, RpcError
from .messages import LOG, POD

LOOK_S = 10.0
"""How often one looks whether a log is too long."""


class Logs:
    """Those of one node."""

    def __init__(self, root: Path, client: CriClient, settings: Settings) -> None:
        self.root = root
        self._client = client
        self._settings = settings

    def storage(self, uid: str) -> dict[str, Storage]:
        """Return what the logs of each container of a pod take."""
        folders = (self.root / uid).glob("*")
        return {each.name: Storage(logs=files_usage(each.glob("*/log*"))) for each in folders}

    async def read(
        self, uid: str, name: str, attempt: int, *, follow: bool, tail: int | None
    ) -> AsyncGenerator[LogLine, None]:
        """Yield the pieces of a log, or its last `tail`; with `follow`, until the run has ended."""
        with closing(LogReader(self._path(uid, name, attempt), tail)) as reader:
            if not follow:
                for piece in reader.read(reader.present_bytes):
                    yield piece
                return
            while True:
                goes_on = await self._is_running(uid, name, attempt)  # after its end, no more comes
                for piece in reader.read():
                    yield piece
                if not goes_on:
                    return
                await asyncio.sleep(POLL_S)

    async def _is_running(self, uid: str, name: str, attempt: int) -> bool:
        return any(
            each.metadata.attempt == attempt and each.state == pb.CONTAINER_RUNNING
            for each in await self._client.containers(uid, name)
        )

    async def keep_short(self) -> None:
        """Move aside the logs that are too long, for ever."""
        while True:
            await asyncio.sleep(LOOK_S)
            try:
                found = await self._client.containers()
                for each in found:
                    if each.state == pb.CONTAINER_RUNNING:
                        await self._shorten(each)
            except RpcError:  # it is away, or the container has just ended
                continue

    async def _shorten(self, run: pb.Container) -> None:
        path = self._path(run.labels[POD], run.metadata.name, run.metadata.attempt)
        if path.exists() and path.stat().st_size > self._settings.container_log_max_size:
            move(path, self._settings.container_log_max_files)
            request = pb.ReopenContainerLogRequest(container_id=run.id)
            await self._client.stub.ReopenContainerLog(request, timeout=CALL_TIMEOUT_S)
            named = run.labels[POD], run.metadata.name, run.metadata.attempt
            for link in log_links.find(self.root.parent, *named):
                log_links.renew(link, path)

    def make_room(self, uid: str, path: str) -> None:
        """Make the folder of a log."""
        (self.root / uid / path).parent.mkdir(parents=True, exist_ok=True)

    def forget(self, uid: str, name: str, attempt: int) -> None:
        """Remove the log of a run."""
        _remove(self._path(uid, name, attempt).parent)

    def remove(self, uid: str) -> None:
        """Remove the logs of a pod."""
        _remove(self.root / uid)

    def _path(self, uid: str, name: str, attempt: int) -> Path:
        return self.root / uid / name / str(attempt) / LOG


def move(log: Path, files_max: int) -> None:
    """Make room for a new file of a log, of which no more than `files_max` are kept."""
    files = [log, *(log.with_name(f"{LOG}.{number}") for number in range(1, files_max))]
    for newer, older in reversed(list(pairwise(files))):
        if newer.exists():
            newer.replace(older)


def _remove(folder: Path) -> None:
    if folder.exists():
        rmtree(folder)
