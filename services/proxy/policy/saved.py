"""The last known policies and pods on disk, which a restarted proxy enforces until it has synced.

The file's first line is the kernel's boot ID: a file from before a reboot is ignored. The second
line has the whole state, and each further line an update. Once the updates have outgrown the state,
the file is rewritten.
"""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from pybernetes.linux.machine import boot_id
from pybernetes.logs import get_logger

from ..core.policy.state import State, Update
from ..saved_files import SavedFiles
from ..sync.snapshot import UPDATES_BYTES_MIN

log = get_logger("policy")


class SavedPolicies:
    """The state file. `load` blocks."""

    def __init__(self, path: Path, files: SavedFiles) -> None:
        self._files = files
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
        if not state.policies:
            self._files.delete(self._path)
            self._room_bytes = 0
        elif self._room_bytes > 0 and not self._files.has_failed(self._path):
            line = b"\n" + msgspec.json.encode(update)
            self._files.append(self._path, line)
            self._room_bytes -= len(line)
        else:
            content = boot_id().encode() + b"\n" + msgspec.json.encode(state.as_update())
            self._files.replace(self._path, content)
            self._room_bytes = max(len(content), UPDATES_BYTES_MIN)
