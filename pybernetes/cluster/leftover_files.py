"""Recognizes what is left of a data directory that has lost its cluster.json.

`rm -rf` cannot delete mount points or the files of a rootless cluster's subordinate IDs, and
services may write new files while it runs. Such *leftover files* may be deleted only if they are
provably ours, because `--data-dir` may name any directory by mistake.
"""

import os
import stat
from fnmatch import fnmatch
from pathlib import Path

from .run_dir import LINE_BYTES
from .spec import CLUSTERS

PURGED = "purged-by-pybernetes"
"""The marker file of a data directory whose deletion has begun. It is deleted last."""

ENTRIES = (
    ".hidden-from-pods",
    "added-nodes",
    "announce-new-defaults",
    "api-servers",
    "backup-credentials.json",
    "backup-id",
    "cluster.json.partial",
    "fenced.*",
    "images",
    "kubeconfig",
    "last-backup.json",
    "logs",
    "machine-servers",
    "machines.json",
    "nodes",
    "pki",
    "proxy",
    "registry-logins.json",
    "removed",
    "replaced.*",
    "run",
    "settings",
    "store-[0-9]*",
    "systemd-environment.json",
    "writable.partial",
)
"""The patterns of a data directory's entries. Any other entry may be the user's."""
PARTIAL = ".partial"
"""The suffix of a file that is still being written."""

SIGNATURES = (
    ".hidden-from-pods",
    "nodes/node-[0-9]*/.hidden-from-pods",
    "nodes/node-[0-9]*/*volumes",
    "nodes/node-[0-9]*/pods",
    "pki/checked.json",
    "run/launch.json",
    "store-[0-9]*/member.json",
)
"""The patterns of paths that only a data directory has. Most of the ENTRIES are common names."""

PROXY_FILES = (
    "proxy/ingress-default.pem",
    "proxy/policies.json",
    "proxy/table.json",
    "proxy/urls.json",
)
"""The files that a running proxy writes again. They do not prove that other files are ours."""

LOGS = ("logs/node-[0-9]*.log", "logs/store-[0-9]*.log")
"""The patterns of logs that are signatures too, unless another program has written them."""
LOG_HEAD_BYTES = 4096

IRREPLACEABLE = ("pki/ca.key", "pki/*/ca.key", "replaced.*/*", "store-[0-9]*/*")
"""The patterns of the files from which the cluster could be repaired."""
VOLUMES = "nodes/*/local-volumes/[!.]*"
"""The pattern of the PVs' directories."""


def are_ours(directory: Path) -> bool:
    """Return whether a directory without cluster.json has only the files of a former cluster."""
    if is_purged(directory):
        return True
    own_entries = entries(directory) if directory.is_dir() else []
    if not own_entries or not all(map(_has_our_name, own_entries)):
        return False
    if _has_any(directory, SIGNATURES) or _has_our_log(directory):
        return True
    return not any(_has_unknown_content(entry, directory) for entry in own_entries)


def entries(directory: Path) -> list[Path]:
    """Return a data directory's entries, except the directory of other clusters."""
    return [entry for entry in directory.iterdir() if entry.name != CLUSTERS]


def is_purged(directory: Path) -> bool:
    """Return whether the deletion of a data directory has begun, and not finished."""
    return os.path.exists(directory / PURGED)


def have_irreplaceable_data(directory: Path) -> bool:
    """Return whether a CA, the store's data or a volume is left that nobody has tried to delete."""
    if is_purged(directory):
        return False
    # A worker has no CA key or store, so its volumes count. Without pki/, they are only what
    # `rm -rf` could not delete.
    has_kept_volumes = any(directory.glob(VOLUMES)) and (directory / "pki/ca.crt").exists()
    return has_kept_volumes or _has_any(directory, IRREPLACEABLE)


def _has_our_name(entry: Path) -> bool:
    names = {entry.name, entry.name.removesuffix(PARTIAL)}
    return any(fnmatch(name, pattern) for name in names for pattern in ENTRIES)


def _has_any(directory: Path, patterns: tuple[str, ...]) -> bool:
    return any(any(directory.glob(pattern)) for pattern in patterns)


def _has_our_log(directory: Path) -> bool:
    for pattern in LOGS:
        for log in filter(Path.is_file, directory.glob(pattern)):
            with log.open("rb") as file:
                head = file.read(LOG_HEAD_BYTES)
            if b"pybernetes" in head:  # each line names its program
                return True
    return False


def _has_unknown_content(path: Path, directory: Path) -> bool:
    """Return whether a tree has more than directories, empty files, pid files and PROXY_FILES."""
    try:
        info = path.lstat()
        if stat.S_ISDIR(info.st_mode):
            return any(_has_unknown_content(entry, directory) for entry in path.iterdir())
    except PermissionError, RecursionError:
        return True
    name = str(path.relative_to(directory)).removesuffix(PARTIAL)
    if name == "run/lock":
        return info.st_size not in (0, LINE_BYTES, 2 * LINE_BYTES)
    if path.parent == directory / "run" and path.suffix == ".pid":
        return info.st_size not in (0, LINE_BYTES)
    return info.st_size > 0 and name not in PROXY_FILES
