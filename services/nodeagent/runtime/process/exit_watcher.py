"""Notices when containers of the process runtime exit, without polling.

A run's shim exits after it, and the event loop watches a descriptor that then becomes readable.
"""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress

from pybernetes.engine.container import Container
from pybernetes.linux.pids import exit_descriptor


class ExitWatcher:
    """Calls `on_exit` with a pod's UID whenever a watched run of its containers has exited."""

    def __init__(self, on_exit: Callable[[str], None]) -> None:
        self._on_exit = on_exit
        self._descriptors: dict[Container, int] = {}
        self._pending: dict[Container, str] = {}
        """The pod UID of each started run that is not watched yet, for lack of descriptors."""

    def watch(self, uid: str, run: Container) -> bool:
        """Watch a run; return False if it is not running. Raises OSError."""
        state = run.running()
        if state is None:
            return False
        try:
            descriptor = exit_descriptor(state.shim)
        except ProcessLookupError:
            return False
        self._descriptors[run] = descriptor
        asyncio.get_running_loop().add_reader(descriptor, self._report_exit, uid, run)
        return True

    def add_started(self, uid: str, run: Container) -> None:
        """Watch a run that has just started.

        If that fails, the run stays pending. The runtime calls `watch_pending` to try again
        whenever it inspects the pod.
        """
        self._pending[run] = uid
        with suppress(OSError):  # the start has succeeded all the same
            self.watch_pending(uid)

    def watch_pending(self, uid: str) -> None:
        """Watch those started runs of a pod that are not watched yet. Raises OSError."""
        for run in [run for run, owner in self._pending.items() if owner == uid]:
            if not self.watch(uid, run):
                self._on_exit(uid)
            del self._pending[run]

    def forget(self, run: Container) -> None:
        self._pending.pop(run, None)
        descriptor = self._descriptors.pop(run, None)
        if descriptor is not None:
            asyncio.get_running_loop().remove_reader(descriptor)
            os.close(descriptor)

    def close(self) -> None:
        for run in [*self._descriptors, *self._pending]:
            self.forget(run)

    def _report_exit(self, uid: str, run: Container) -> None:
        self.forget(run)
        self._on_exit(uid)
