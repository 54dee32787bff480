"""Sends a cluster's status to the *watchers*: the clients of the supervisor's control socket.

Each watcher gets a JSON line on connecting and at every change. Nothing here blocks, since it runs
in the supervisor's loop.
"""

import selectors
import socket
from collections.abc import Callable
from contextlib import suppress


class StatusWatchers:
    """The connected watchers, and the status that they were last sent."""

    def __init__(
        self, selector: selectors.BaseSelector, encode_status: Callable[[], bytes]
    ) -> None:
        self.sockets: list[socket.socket] = []
        self._selector = selector
        self._encode_status = encode_status
        self._last_status = b""

    def accept(self, control: socket.socket) -> None:
        """Accept a new watcher, and send it the current status."""
        with suppress(BlockingIOError):
            watcher, _address = control.accept()
            watcher.setblocking(False)
            self.publish()  # brings `_last_status` up to date before the new watcher gets it
            self.sockets.append(watcher)
            # Watchers send nothing, so a readable one has disconnected. The supervisor's loop then
            # calls `_drop` with it.
            self._selector.register(watcher, selectors.EVENT_READ, self._drop)
            self._send_status(watcher, self._last_status)

    def publish(self) -> None:
        """Send the status to all watchers, if it has changed."""
        status = self._encode_status()
        if status == self._last_status:
            return
        self._last_status = status
        for watcher in list(self.sockets):
            self._send_status(watcher, status)

    def _send_status(self, watcher: socket.socket, status: bytes) -> None:
        """Send a status. Drop a watcher that has disconnected or does not read."""
        try:
            if watcher.send(status) == len(status):
                return
        except OSError:
            pass
        self._drop(watcher)

    def _drop(self, watcher: socket.socket) -> None:
        self._selector.unregister(watcher)
        watcher.close()
        self.sockets.remove(watcher)
