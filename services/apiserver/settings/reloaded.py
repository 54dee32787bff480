"""A configuration file that is reloaded when it changes."""

from collections.abc import Callable
from pathlib import Path
from typing import Final, Generic, TypeVar

from pybernetes.component.clock import Clock
from pybernetes.component.logs import get_logger

from .settings_file import state_of

T = TypeVar("T")

POLL_INTERVAL_S: Final = 1.0

log = get_logger("settings")


class ReloadedSettings(Generic[T]):
    """Holds the latest valid settings from a file."""

    def __init__(self, description: str, file: Path, read: Callable[[], T], clock: Clock) -> None:
        """`read` raises ValueError for an invalid file; at startup that error propagates."""
        self._what = description
        self._file = file
        self._read = read
        self._clock = clock
        self._state = state_of(file)
        self._polled_s = clock.monotonic_s()
        self._newest = read()

    def newest(self) -> T:
        """Return the current settings, reloading them if the file changed."""
        now_s = self._clock.monotonic_s()
        if now_s - self._polled_s >= POLL_INTERVAL_S:
            self._polled_s = now_s
            self._reload_if_changed()
        return self._newest

    def _reload_if_changed(self) -> None:
        state = state_of(self._file)
        if state == self._state:
            return
        self._state = state
        try:
            self._newest = self._read()
        except ValueError as error:
            log.error(f"{self._what} settings not reloaded", why=str(error))
        else:
            log.info(f"{self._what} settings reloaded", file=str(self._file))
