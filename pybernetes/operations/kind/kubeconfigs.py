"""Adds a cluster to the user's kubeconfig and removes it again; other entries stay."""

import os
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pybernetes.client.kubeconfig import default_paths
from pybernetes.cluster.spec import ClusterError
from pybernetes.component import yaml_text
from pybernetes.formats import yaml_values
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists, is_file
from pybernetes.machinery.resource import Json

from . import sudo

SECTIONS = ("clusters", "users", "contexts")
LOCK_WAIT_S = 10.0
LOCK_POLL_S = 0.02


def paths(flag_value: str) -> list[Path]:
    """Return the files that kubectl reads: the flag, else $KUBECONFIG, else ~/.kube/config."""
    return [Path(flag_value)] if flag_value else default_paths()


def target(flag_value: str) -> Path:
    """Return the file for new entries: the first that exists, else the last."""
    files = paths(flag_value)
    return next((file for file in files if exists(file)), files[-1])


def with_cluster(tree: Json, added: Json) -> Json:
    """Return the kubeconfig `tree` with `added` merged in, and selected as the current context.

    `added` is a kubeconfig whose cluster, user and context all have the same name.
    """
    name = added["current-context"]
    remaining = without_cluster(tree, name)
    sections = {section: [*(remaining.get(section) or ()), *added[section]] for section in SECTIONS}
    return {**added, **remaining, **sections, "current-context": name}


def without_cluster(tree: Json, name: str) -> Json:
    """Return a kubeconfig without the cluster, user and context of a name."""
    remaining = dict(tree)
    for section in SECTIONS:
        if remaining.get(section):
            remaining[section] = [
                entry for entry in remaining[section] if entry.get("name") != name
            ]
    if remaining.get("current-context") == name:
        del remaining["current-context"]
    return remaining


def add(path: Path, added: Json) -> None:
    """Merge a cluster's entries into a file. Raises ClusterError, OSError."""
    if exists(path) and not is_file(path):  # such as /dev/null, which must not be replaced
        path.write_bytes(_encode(added))
        return
    with sudo.creating_for_user(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        with _lock(path):
            _write(path, with_cluster(read(path), added))


def remove(path: Path, name: str) -> None:
    """Remove a cluster's entries from a file, if it has them. Raises ClusterError, OSError."""
    tree = read(path)
    if without_cluster(tree, name) != tree:
        with _lock(path):
            _write(path, without_cluster(read(path), name))


def read(path: Path) -> Json:
    """Return a kubeconfig; an empty one if there is no such file. Raises ClusterError."""
    if not is_file(path):
        return {}
    try:
        tree = yaml_text.read(path) or {}
    except ValueError as error:
        raise ClusterError(f"{path}: {error}") from error
    if not isinstance(tree, dict):
        raise ClusterError(f"{path}: not a kubeconfig: expected an object")
    for section in SECTIONS:
        entries = tree.get(section) or []
        if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
            raise ClusterError(f"{path}: {section}: expected a list of objects")
    return tree


def _write(path: Path, tree: Json) -> None:
    """Replace a file, keeping its mode, its owner and a symbolic link to it."""
    real_path = Path(os.path.realpath(path))
    old_stat = real_path.stat() if exists(real_path) else None
    replace_file(real_path, _encode(tree))
    if old_stat is not None:
        real_path.chmod(stat.S_IMODE(old_stat.st_mode))
        if os.geteuid() == 0:  # with sudo
            os.chown(real_path, old_stat.st_uid, old_stat.st_gid)


def _encode(tree: Json) -> bytes:
    return yaml_values.dump(tree).encode()


@contextmanager
def _lock(path: Path) -> Iterator[None]:
    """Hold the lock file that kubectl and kind use, polling until it is free."""
    lock = path.with_name(f"{path.name}.lock")
    deadline_s = time.monotonic() + LOCK_WAIT_S
    while True:
        try:
            lock.touch(exist_ok=False)
            break
        except FileExistsError as error:
            if time.monotonic() > deadline_s:
                raise ClusterError(f"{lock} exists; delete it if no program uses it") from error
            time.sleep(LOCK_POLL_S)
    try:
        yield
    finally:
        lock.unlink()
