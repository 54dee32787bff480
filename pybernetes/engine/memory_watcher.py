"""The caller's side of the watcher, which enforces memory limits (`shim/memory`)."""

import asyncio
import json
from pathlib import Path

from pybernetes.linux.files import replace_file
from pybernetes.uninterrupted import in_thread

from .client import Engine, shims
from .container import Container
from .exec import Connection
from .shim.memory import requests
from .shim.memory.requests import Limit
from .shim.protocol import ENTER, RUN


class MemoryWatcher:
    """Starts the watcher of the containers below `root` when it is first needed."""

    def __init__(self, engine: Engine, root: Path, socket_path: Path) -> None:
        self.socket_path = socket_path
        """For `Spec.memory_watcher`."""
        self._engine = engine
        self._root = root
        self._connection: Connection | None = None
        self._is_started = asyncio.Event()
        self._starting = asyncio.Lock()

    async def take_over(self) -> None:
        """Replace the watcher of an earlier caller, which may be of an earlier release."""
        if self.socket_path.exists():
            await self.start()

    async def start(self) -> None:
        """Start the watcher unless it runs, and give it the running containers. Raises OSError."""
        async with self._starting:
            if self._connection is not None and not self._connection[0].at_eof():
                return
            self.close()
            self._connection = await self._engine.start_memory_watcher(self.socket_path)
            self._is_started.set()
            await in_thread(self._watch_below, self._root, only_limited=True)

    async def wait_for_failure(self) -> str:
        """Wait until the watcher has been started and has exited; return its error, if any."""
        while self._connection is None:
            await self._is_started.wait()
        reader, _ = self._connection
        return (await reader.read()).decode(errors="replace")

    async def usage_bytes(self, limit_path: Path) -> int:
        """Return what is charged to a limit, even if that is unlimited. Raises OSError.

        The limit's containers must be below its directory.
        """
        await self.start()
        await in_thread(self._watch_below, limit_path.parent, only_limited=False)
        watcher = str(self.socket_path)
        return await in_thread(requests.send, watcher, requests.USAGE, limit=str(limit_path))

    async def change_limit(self, limit_path: Path, limit: Limit) -> None:
        """Change the limit of the running containers below its directory. Raises OSError."""
        await in_thread(write_limit, limit_path, limit)
        await self.start()
        await in_thread(self._watch_below, limit_path.parent, only_limited=False)

    def _watch_below(self, directory: Path, *, only_limited: bool) -> None:
        for pid, path in shims(directory, RUN, ENTER):
            spec = Container(path).spec()
            if not spec.memory_limits or (only_limited and not requests.is_limited(spec)):
                continue
            requests.send(
                str(self.socket_path),
                requests.WATCH,
                directory=str(path),
                shims=[pid],
                has_descendants=True,
            )

    def close(self) -> None:
        """Disconnect. The watcher stays for as long as it watches a container."""
        if self._connection is not None:
            _, writer = self._connection
            writer.close()
        self._connection = None
        self._is_started.clear()


def write_limit(path: Path, limit: Limit) -> None:
    """Write a limit that no running container has. Raises OSError."""
    replace_file(path, json.dumps(limit._asdict()).encode(), fsync=False)
