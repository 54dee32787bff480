"""Finds clusters' data directories: one per cluster, by default under ~/.pybernetes.

"Home directory" here means ~/.pybernetes or its replacement, not the user's home.
"""

import hashlib
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from pybernetes.linux import presence
from pybernetes.primitives.dataclass import dataclass

from . import leftover_files, remains, run_dir
from .settings import CONTEXT, ISOLATED
from .spec import CLUSTERS, ClusterError, ClusterSpec, load

VARIABLE = "PYBERNETES_DATA_DIR"
DEFAULT = "default"
"""The cluster that is used without --name. Its data directory is the home directory itself."""

IN_DOCKER = "in-docker.json"
"""The file that names the container of a cluster that runs in Docker.

Such a directory has this file instead of cluster.json, so it must be read with `mirrored`.
"""
MIRROR = "container"
"""For a cluster in Docker, the directory with a copy of the container's cluster.json."""

_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]{0,61}[a-z0-9])?")


@dataclass(frozen=True, slots=True)
class Found:
    """An existing cluster."""

    name: str
    """The cluster's name; "" for a cluster outside the home directory."""
    directory: Path
    spec: ClusterSpec | None
    """The cluster's spec; None if its cluster.json is unreadable."""
    supervisor: int | None
    """The supervisor's pid; None if it is not running."""
    is_orphaned: bool = False
    """Whether some of its processes run, although the files that lead to them are gone."""

    @property
    def state(self) -> str:
        """`up`, `unsupervised` (its supervisor is dead), `orphaned`, `down` or `damaged`."""
        if self.is_orphaned:
            return "orphaned"
        if self.supervisor:
            return "up"
        if run_dir.running_pids(self.directory / "run"):
            return "unsupervised"
        return "down" if self.spec else "damaged"


def home() -> Path:
    """Return the home directory: $PYBERNETES_DATA_DIR or ~/.pybernetes."""
    env_dir = os.environ.get(VARIABLE)
    return resolve(env_dir) if env_dir else expand("~/.pybernetes")


def is_in_scope(directory: Path) -> bool:
    """Return whether a command may suggest this cluster to the user.

    If $PYBERNETES_DATA_DIR is set, only the clusters below it may be suggested.
    """
    return not os.environ.get(VARIABLE) or directory.is_relative_to(home())


def expand(path: str | Path) -> Path:
    """Return a path with a leading `~` or `~user` expanded. Raises ClusterError."""
    try:
        return Path(path).expanduser()
    except RuntimeError as error:
        raise ClusterError(f"{path}: cannot determine the home directory") from error


def resolve(path: str | Path) -> Path:
    """Return the real path of a user-supplied path. A symlink loop is reported on opening."""
    return Path(os.path.realpath(expand(path)))


def directory_of(name: str) -> Path:
    """Return the directory of a cluster by its name. Raises ClusterError."""
    if name == DEFAULT:
        return home()
    if not _NAME.fullmatch(name):
        raise ClusterError(
            f"--name: Invalid value: {name!r}: must consist of lower case alphanumeric characters,"
            " '-' or '.', start and end with an alphanumeric character, and be at most 63"
            " characters long"
        )
    return home() / CLUSTERS / name


def context_of(directory: Path) -> str:
    """Return a unique kubeconfig context name for a new cluster."""
    if directory == home():
        return CONTEXT
    if directory.parent == home() / CLUSTERS:
        return f"{CONTEXT}-{directory.name}"
    return f"{CONTEXT}-{hashlib.sha256(os.fsencode(directory)).hexdigest()[:8]}"


def is_in_docker(directory: Path) -> bool:
    """Return whether `up --in-docker` made a data directory.

    An unreadable directory counts as not in Docker; loading its cluster then reports the cause.
    """
    return os.path.exists(directory / IN_DOCKER)


def has_cluster(directory: Path) -> bool:
    """Return whether a directory has a cluster, even a damaged one. Raises OSError."""
    return any(presence.exists(directory / name) for name in ("cluster.json", IN_DOCKER))


def mirrored(directory: Path) -> ClusterSpec | None:
    """Return a cluster in Docker as the host sees it; None until it has started once.

    Such a cluster has no routes or firewall rules on the host. The returned spec expresses that by
    describing it as unprivileged, with an isolated network.
    """
    spec = load(directory / MIRROR)
    return spec and replace(spec, data_dir=directory, privileged=False, rootless_network=ISOLATED)


def cluster_in(directory: Path) -> ClusterSpec | None:
    """Return the spec of a directory's cluster, in Docker or not, or None. Raises ClusterError."""
    return mirrored(directory) if is_in_docker(directory) else load(directory)


def find() -> Iterator[Found]:
    """Yield the clusters of the home directory, then this user's running clusters elsewhere."""
    seen = set()
    for directory in _places_in_home():
        if has_cluster(directory):
            seen.add(directory)
            yield _inspect(directory)
    for directory in sorted(run_dir.supervised() - seen):
        with suppress(FileNotFoundError, PermissionError):  # just deleted, or another user's
            if has_cluster(directory):  # a supervisor in a container names a path that is not here
                yield _inspect(directory)


def find_all() -> Iterator[Found]:
    """Like `find`, but also yield the clusters that have lost their supervisor or their files."""
    running_directories = {
        directory
        for directory in remains.data_directories()
        if is_in_scope(directory) and not _is_in_process(directory)
    }
    clusters = {cluster.directory: cluster for cluster in find()}
    for directory in (*_places_in_home(), *sorted(running_directories)):
        is_cluster = directory in running_directories or leftover_files.are_ours(directory)
        if is_cluster and directory not in clusters:
            clusters[directory] = _inspect(directory)
    for cluster in clusters.values():
        has_files = has_cluster(cluster.directory) and cluster.state in ("up", "unsupervised")
        is_orphaned = cluster.directory in running_directories and not has_files
        yield replace(cluster, is_orphaned=is_orphaned)


def _is_in_process(directory: Path) -> bool:
    """Return whether a directory is an `in_process` cluster's, which never has a cluster.json."""
    return os.path.islink(directory / "pki") and not has_cluster(directory)


def _places_in_home() -> list[Path]:
    """Return the home directory, and the directories of its named clusters."""
    clusters_dir = home() / CLUSTERS
    named = sorted(clusters_dir.iterdir()) if presence.is_dir(clusters_dir) else []
    return [home(), *named]


def _name_of(directory: Path) -> str:
    """Return the name of a directory's cluster; "" outside the home directory."""
    if directory == home():
        return DEFAULT
    return directory.name if directory.parent == home() / CLUSTERS else ""


def cidrs_taken() -> list[str]:
    """Return the pod and Service CIDRs of the clusters that `find` yields."""
    specs = [cluster.spec for cluster in find() if cluster.spec is not None]
    return [cidr for spec in specs for cidr in (spec.pod_cidr, spec.host_service_cidr)]


def networks_last_used() -> dict[str, float]:
    """Return when each pod network was last used by a cluster of this user, in any directory."""
    from pybernetes.services.nodeagent.host.private_dirs import registered_directories

    used: dict[str, float] = {}
    for directory in registered_directories():
        with suppress(ClusterError, OSError):  # not a cluster of `up`, or just removed
            if (spec := load(directory)) is not None:
                # Starting and stopping changes the pid files, and so the mtime of `run/`.
                used[spec.pod_cidr] = max(spec.run.stat().st_mtime, used.get(spec.pod_cidr, 0.0))
    return used


def _inspect(directory: Path) -> Found:
    try:
        spec = cluster_in(directory)
    except ClusterError:
        spec = None
    return Found(_name_of(directory), directory, spec, run_dir.supervisor_pid(directory / "run"))
