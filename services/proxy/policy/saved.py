"""The last known policies and pods on disk, which a restarted proxy enforces until it has synced.

The file's first line is the kernel's boot ID: a file from before a reboot is ignored. The second
line has the whole state, and each further line an update. Once the updates have outgrown the state,
the file is rewritten.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from pybernetes.linux.files import replace_file
from pybernetes.linux.machine import boot_id
from pybernetes.logs import get_logger

from ..core.policy.state import State, Update
from ..sync.snapshot import UPDATES_BYTES_MIN

log = get_logger("policy")


class SavedPolicies:
    """The state file. Its methods block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._room_bytes = 0  # how much more may be appended before a rewrite

    def load(self) -> Iterator[Update]:
        """Yield the readable updates; a crash can truncate the last line."""
        try:
            boot, *lines = self._path.read_bytes().split(b"\n")
            if boot == boot_id().encode():
                yield from (msgspec.json.decode(line, type=Update) for line in lines)
        except FileNotFoundError:
            return
        except (OSError, msgspec.MsgspecError) as error:
            log.warning("saved policies are unreadable", path=str(self._path), error=str(error))

    def save(self, state: State, update: Update) -> None:
        """Record an update that `state` has applied. After a failure, no file is left."""
        room_bytes = self._room_bytes
        self._room_bytes = 0  # after a failure, the next call rewrites the file
        try:
            if not state.policies:
                self._path.unlink(missing_ok=True)
            elif room_bytes > 0:
                with self._path.open("r+b") as file:
                    file.seek(0, os.SEEK_END)
                    written = file.write(b"\n" + msgspec.json.encode(update))
                self._room_bytes = room_bytes - written
            else:
                content = boot_id().encode() + b"\n" + msgspec.json.encode(state.as_update())
                self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
                replace_file(self._path, content, 0o600, fsync=False)
                self._room_bytes = max(len(content), UPDATES_BYTES_MIN)
        except OSError as error:
            log.warning("cannot save the policies", path=str(self._path), error=str(error))
            with suppress(OSError):  # an outdated file could allow traffic that is now denied
                self._path.unlink()
