"""Writes the shim's records of a container's start and exit: `state.json` and `exit.json`."""

import json
import os
from contextlib import suppress

from ..spec import EXIT_FILE, STATE_FILE, Exited, Started
from . import exit_codes
from .log import now


def record_start(directory: str, state: Started, *, is_durable: bool) -> None:
    """Write `state.json`. With `is_durable`, make sure that its existence survives a power loss.

    That is for a container that must run only once. The file's existence shows that it has started,
    so only the directory is synced.
    """
    _write_record(f"{directory}/{STATE_FILE}", state)
    if is_durable:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        os.fsync(descriptor)
        os.close(descriptor)


def forget_start(directory: str) -> None:
    """Remove `state.json`, because the container's program could not be started."""
    os.unlink(f"{directory}/{STATE_FILE}")


def record_exit(directory: str, wait_status: int, *, oom_file: str) -> None:
    """Write `exit.json`. `oom_file` is `Spec.oom`."""
    exited = Exited(
        code=exit_codes.of_status(wait_status),
        finished_at=now(),
        signal=os.WTERMSIG(wait_status) if os.WIFSIGNALED(wait_status) else 0,
        oom_killed=bool(oom_file) and _count_oom_kills(oom_file) > 0,
    )
    _write_record(f"{directory}/{EXIT_FILE}", exited)


def _count_oom_kills(path: str) -> int:
    """Return the `oom_kill` counter from the file at `path`; 0 if it cannot be read."""
    with suppress(OSError), open(path) as file:  # the cgroup may be gone, or nothing was killed
        for line in file:
            name, _, count = line.partition(" ")
            if name == "oom_kill":
                return int(count)
    return 0


def _write_record(path: str, record: Started | Exited) -> None:
    with open(f"{path}.partial", "w") as file:
        json.dump(record._asdict(), file)
    os.rename(f"{path}.partial", path)
