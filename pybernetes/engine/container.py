"""The files of one run of a container: spec.json, state.json, exit.json and its log."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pybernetes.linux.files import replace_file
from pybernetes.linux.machine import boot_id
from pybernetes.linux.pids import start_time
from pybernetes.primitives.dataclass import dataclass

KILLED, START_ERROR_CODE = 137, 128


@dataclass(frozen=True, slots=True)
class Container:
    """The directory of one run of a container."""

    path: Path

    @property
    def log(self) -> Path:
        """The path of the container's log."""
        return self.path / "log"

    def spec(self) -> dict[str, Any]:
        """Return the contents of spec.json."""
        return read_record(self.path / "spec.json") or {}

    def state(self) -> dict[str, Any] | None:
        """Return the PIDs and start time from state.json; None if the run never started."""
        state = read_record(path := self.path / "state.json")
        if state == {}:
            return _without_process(datetime.fromtimestamp(path.stat().st_mtime, UTC))
        return state

    def is_running(self) -> bool:
        """Return whether the run's shim, and therefore its process, is alive."""
        state = self.state()
        if state is None or (self.path / "exit.json").exists():
            return False
        return is_of_this_boot(state) and start_time(state["shim"]) == str(state["shim_started"])

    def record_start_error(self, message: str, now: datetime) -> None:
        """Record the run as exited, because its program could not be started."""
        stamp = now.isoformat(timespec="microseconds")
        exit_info = {"code": START_ERROR_CODE, "finished_at": stamp, "start_error": message}
        write_record(self.path / "exit.json", exit_info)
        write_record(self.path / "state.json", _without_process(now))


def _without_process(started_at: datetime) -> dict[str, Any]:
    stamp = started_at.isoformat(timespec="microseconds")
    return {"pid": 0, "shim": 0, "shim_started": "", "started_at": stamp}


def is_of_this_boot(record: Mapping[str, Any]) -> bool:
    return bool(record.get("boot", boot_id()) == boot_id())  # older releases did not record it


def read_record(path: Path) -> dict[str, Any] | None:
    """Return a record; None if there is none, and an empty one if a power loss has damaged it."""
    try:
        content: dict[str, Any] = json.loads(path.read_text())
    except FileNotFoundError:
        return None
    except ValueError:
        return {}
    return content


def write_record(path: Path, content: dict[str, Any]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, json.dumps(content).encode(), 0o666, fsync=False)
