"""Listens on kubelet.sock, and loads the device plugin manager only when a node needs it."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

from pybernetes.linux.files import short_path
from pybernetes.logs import get_logger

from ..host import public_paths

if TYPE_CHECKING:
    from .plugin_devices import PluginDevices

DIRECTORY: Final = "device-plugins"
SOCKET: Final = "kubelet.sock"
CHECKPOINT: Final = "device-allocations.json"
"""The file in which the manager saves its allocations. If it exists, the manager is needed."""

log = get_logger("device-plugins")


class PluginSocket:
    """The registration socket for device plugins."""

    def __init__(self, data_dir: Path, on_pod: Callable[[str], None]) -> None:
        """The device manager gets this object, and calls its three callbacks.

        `on_pod` gets the uid of a pod whose devices changed or became available.
        """
        self._data_dir = data_dir.absolute()
        self.on_pod = on_pod
        self.on_capacity: Callable[[], None] = lambda: None
        """Called when `counts` has changed. The node agent sets this and `is_leaving` later."""
        self.is_leaving: Callable[[str], bool] = lambda _uid: False
        """Whether a pod is about to release its devices."""
        self.devices = self._load() if (self._data_dir / CHECKPOINT).exists() else None
        """The device manager; None until a device plugin is known."""

    def counts(self) -> dict[str, tuple[int, int]]:
        """Return capacity and allocatable of each resource of a plugin."""
        return self.devices.counts() if self.devices else {}

    async def run(self) -> None:
        """Serve registrations until cancelled."""
        loop = asyncio.get_running_loop()
        directory = self._data_dir / DIRECTORY
        public_paths.create_directory(directory)
        with (
            short_path(directory) as short_directory,  # an alias: socket paths have a length limit
            closing(socket.socket(socket.AF_UNIX)) as listener,
        ):
            for path in directory.iterdir():
                if path.is_socket():  # a device plugin re-registers when its socket is removed
                    path.unlink(missing_ok=True)
            try:
                listener.bind(f"{short_directory}/{SOCKET}")
            except OSError as error:  # not every file system has sockets
                log.warning("device plugins cannot register", why=str(error))
                return
            listener.listen()
            listener.setblocking(False)
            try:
                first_connection = None
                if self.devices is None:  # wait for a plugin before loading the manager
                    first_connection, _ = await loop.sock_accept(listener)
                    self.devices = self._load()
                await self.devices.serve(short_directory, listener, first_connection)
            finally:
                (directory / SOCKET).unlink(missing_ok=True)

    def _load(self) -> "PluginDevices":
        from .plugin_devices import PluginDevices

        return PluginDevices(self._data_dir / CHECKPOINT, self)
