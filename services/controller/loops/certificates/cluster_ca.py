"""The CA bundle that controllers publish, reloaded when its file changes."""

import asyncio
from collections.abc import Callable
from pathlib import Path

from pybernetes.transport.ca_bundles import CHECK_S, CaBundle


class ClusterCa:
    """The content of --cluster-ca."""

    def __init__(self, file: Path | None) -> None:
        """Read the file. Raises OSError."""
        self._bundle = None if file is None else CaBundle(file)
        self.pem = "" if self._bundle is None else self._bundle.newest().decode()

    def follow(self, tasks: asyncio.TaskGroup, on_change: Callable[[], None]) -> None:
        """Keep `pem` current."""
        if self._bundle is not None:
            tasks.create_task(self._run(self._bundle, on_change), name="cluster-ca")

    async def _run(self, bundle: CaBundle, on_change: Callable[[], None]) -> None:
        while True:
            await asyncio.sleep(CHECK_S)
            if (pem := bundle.newest().decode()) != self.pem:
                self.pem = pem
                on_change()
