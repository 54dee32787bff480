"""Data directories that are not where their cluster.json says: moved, duplicated, or symlinked.

A cluster's bridge, cgroups, sockets and container labels are named after its path, so a moved
cluster would not find them. A copy has the original's pid files and pod records, so commands on the
copy would act on the original's processes.
"""

import json
import shlex
from contextlib import suppress
from pathlib import Path

from . import run_dir
from .errors import ClusterError

PROCESS_RECORDS = ("run/*.pid", "nodes/*/pods/*/sandbox.json")
"""The patterns of the files that show running services and pods. `down` deletes them."""


class DisplacedError(ClusterError):
    """A data directory cannot be used in its new place."""

    def __init__(self, directory: Path, recorded: Path, cause: str) -> None:
        """`cause` is a clause of the message that says when the directory was moved or copied."""
        has_original = _have_same_ca(directory, recorded)
        # If a running cluster holds this directory's lock, the directory is not the copy.
        self.is_duplicate = has_original and not run_dir.supervisor_pid(directory / "run")
        new = shlex.quote(str(directory))
        old = shlex.quote(str(recorded))
        if self.is_duplicate:
            super().__init__(
                f"{directory} is a duplicate of {recorded}, made {cause}. To copy a cluster, run"
                f" `pybernetes save --data-dir {old} FILE` and `pybernetes up --from FILE`;"
                f" `pybernetes down --purge --data-dir {new}` deletes only this duplicate"
            )
        else:
            super().__init__(
                f"{directory} was moved from {recorded} {cause}. Move it back, or link it there"
                f" with `ln -sT {new} {old}`"
            )


def locate(directory: Path, recorded: Path) -> Path:
    """Return the path by which a cluster knows its data directory. Raises DisplacedError.

    `directory` is where the data is, and `recorded` is the path in its cluster.json. A cluster may
    move freely if it has neither PROCESS_RECORDS nor containers in an engine.
    """
    if any(any(directory.glob(pattern)) for pattern in PROCESS_RECORDS):
        cause = "before `pybernetes down` had stopped the cluster"
    elif any(any(directory.glob(f"nodes/*/{runtime}/*")) for runtime in ("docker", "cri")):
        cause = "while a container engine keeps the containers of its pods"
    else:
        return directory
    # A cluster is already running here. An older release started it, without recording the new
    # path.
    if directory in run_dir.supervised():
        return directory
    with suppress(OSError):  # nothing is there, or another user's directory
        if recorded.samefile(directory):
            return recorded
    raise DisplacedError(directory, recorded, cause)


def is_recorded(directory: Path) -> bool:
    """Return whether a cluster.json names the directory that it is in."""
    saved_spec = json.loads((directory / "cluster.json").read_text())
    return bool(saved_spec.get("data_dir") == str(directory))


def _have_same_ca(first: Path, second: Path) -> bool:
    """Return whether two data directories have the same CA.

    If the recorded path has the same CA, it holds the original of a copy. If it has another CA,
    the cluster was moved away, and a new one was created in its place.
    """
    with suppress(OSError):
        return (first / "pki/ca.crt").read_bytes() == (second / "pki/ca.crt").read_bytes()
    return False
