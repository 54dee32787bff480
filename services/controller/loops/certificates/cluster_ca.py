"""The CA bundle that controllers publish, reloaded when its file changes."""

import asyncio
from collections.abc import Callable
from pathlib import Path

from pybernetes.transport.ca_bundles import CaBundle, ca_bundle


class ClusterCa:
    """The content of --cluster-ca."""

    def __init__(self, file: Path | None) -> None:
        """Read the file. Raises OSError."""
        self._bundle = None if file is None else ca_bundle(file)
        self.pem = "" if self._bundle is None else _text(self._bundle)

    def follow(self, tasks: asyncio.TaskGroup, on_change: Callable[[], None]) -> None:
        """Start a task that keeps `pem` current, and calls `on_change` after each change."""
        if self._bundle is not None:
            tasks.create_task(self._run(self._bundle, on_change), name="cluster-ca")

    async def _run(self, bundle: CaBundle, on_change: Callable[[], None]) -> None:
        def reload() -> None:
            if (pem := _text(bundle)) != self.pem:
                self.pem = pem
                on_change()

        unfollow = bundle.follow(reload)
        try:
            reload()  # the file may have changed since `__init__`
            await asyncio.Future[None]()  # until cancelled
        finally:
            unfollow()


def _text(bundle: CaBundle) -> str:
    return bundle.newest().decode(errors="replace")  # comments may be in any encoding
