"""Keeps a cluster that has lost its store's data from starting empty.

Only a store member with a marker file, such as `store-1.new`, may start with new, empty data. The
first `pybernetes up` writes the markers, and the supervisor deletes each when its member is ready.
A member with neither marker nor data must get the data from a quorum of the others.
"""

from pathlib import Path

from pybernetes.linux.presence import exists
from pybernetes.services.store.storage import markers

from .plan import Process
from .run_dir import remove_marker
from .spec import ClusterError, ClusterSpec

MEMBER_FILE = "member.json"
"""A file present in every store member's data directory."""
GUIDE = markers.GUIDE


def allow_first_start(spec: ClusterSpec) -> None:
    """Let every member of a new cluster create its data."""
    for name in _members(spec):
        _marker(spec, name).touch()


def note_ready(spec: ClusterSpec, name: str) -> None:
    """Record that a process is ready: a store member has data from then on."""
    remove_marker(_marker(spec, name))


def flags(spec: ClusterSpec, process: Process) -> tuple[str, ...]:
    """Return a process's flags. A store member that has lost its data is told to rejoin."""
    if process.name in lost(spec):
        return (*process.flags, "--initial-cluster-state=existing")
    return process.flags


def lost(spec: ClusterSpec) -> list[str]:
    """Return the members that have lost their data, or a part of it."""
    return [
        name
        for name in _members(spec)
        if not (exists(_marker(spec, name)) or _has_data(spec, name))
    ]


def check(spec: ClusterSpec) -> None:
    """Raise ClusterError if the members that still have data do not form a quorum."""
    missing = lost(spec)
    if len(missing) > spec.stores // 2:
        directories = ", ".join(str(spec.data_dir / name) for name in missing)
        raise ClusterError(
            f"the store's data is missing from {directories}. Put it back, recover from another"
            " member, or restore a backup"
            f" ({GUIDE}); to start with an empty cluster, run `pybernetes down --purge` first"
        )


def _has_data(spec: ClusterSpec, name: str) -> bool:
    directory = spec.data_dir / name
    return exists(directory / MEMBER_FILE) and not markers.has_lost_files(directory)


def _members(spec: ClusterSpec) -> list[str]:
    return [f"store-{number}" for number in range(1, spec.stores + 1)]


def _marker(spec: ClusterSpec, name: str) -> Path:
    return spec.data_dir / f"{name}.new"
