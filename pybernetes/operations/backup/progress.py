"""A marker file that records an unfinished restore, so that a half-restored cluster cannot
start.
"""

import json
import shlex
from dataclasses import asdict
from pathlib import Path

from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.files import replace_file
from pybernetes.primitives.dataclass import dataclass

FILE = "restore.partial"
"""The marker's file name.

A data directory that contains only `*.partial` files still counts as empty.
"""


@dataclass(frozen=True, slots=True)
class Progress:
    """The content of restore.partial."""

    id: str
    archive: str
    is_replacing: bool = False
    """Whether the data directory has been changed."""
    is_recovery: bool = False
    """Whether the command is `recover`."""
    is_drill: bool = False
    """Whether the command is `restore --copy`."""
    is_new: bool = False
    """Whether `up --from` is creating the cluster."""


def read(data_dir: Path) -> Progress | None:
    """Return the record, if there is one."""
    try:
        record = json.loads((data_dir / FILE).read_bytes())
        return Progress(**record)
    except FileNotFoundError, NotADirectoryError:
        return None
    except ValueError, TypeError:  # damaged, so assume the worst
        # "ARCHIVE" is a placeholder in the command that `refuse_half_restored` suggests.
        return Progress(id="", archive="ARCHIVE", is_replacing=True)


def write(data_dir: Path, progress: Progress) -> None:
    """Replace the record. Raises OSError."""
    replace_file(data_dir / FILE, json.dumps(asdict(progress)).encode())


def refuse_half_restored(data_dir: Path) -> None:
    """Raise ClusterError if a restore has changed the data directory and not finished."""
    progress = read(data_dir)
    if progress is not None and progress.is_replacing:
        command = "recover" if progress.is_recovery else f"restore {shlex.quote(progress.archive)}"
        command += " --copy" if progress.is_drill else ""
        if progress.is_new:
            command = f"up --from {shlex.quote(progress.archive)}"
        raise ClusterError(
            f"{data_dir}: a restore is running or was interrupted; run `pybernetes {command}`"
            " again, with the same flags"
        )
