"""The node's /var/log/pods and /var/log/containers, where log collectors read container logs.

DATA_DIR/log/pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log    a link to the runtime's current file
DATA_DIR/log/containers/POD_NAMESPACE_CONTAINER-ID.log       a symlink to that link

Pods do not see the runtime's directories, so the first is a hard link, renewed at each rotation.
Source: kubelet, pkg/kubelet/kuberuntime (helpers.go, legacy.go).
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.engine.host import container_files
from pybernetes.linux.files import names_in
from pybernetes.logs import get_logger

from . import public_paths

PODS = "pods"
CONTAINERS = "containers"
NAME_BYTES_MAX: Final = 255
SUFFIX: Final = ".log"

log = get_logger("log-links")


def root_of(data_dir: Path) -> Path:
    """Return the node's own /var/log, without symlinks."""
    return data_dir.resolve() / "log"


def link_of(data_dir: Path, pod: ObjectMeta, container: str, attempt: int) -> Path:
    """Return where collectors find the log of one run of a container."""
    # Shorten the pod's name so that the directory's name fits the file system's limit.
    name = pod.name[: NAME_BYTES_MAX - len(f"{pod.namespace}__{pod.uid}")]
    directory = root_of(data_dir) / PODS / f"{pod.namespace}_{name}_{pod.uid}"
    return directory / container / f"{attempt}{SUFFIX}"


def add(link: Path, container_id: str) -> None:
    """Prepare the links of a new run of a container; errors are only logged.

    `link` comes from `link_of`. This creates its directory and the symlink in `containers`, but not
    `link` itself, which needs the log file (see `renew`). It also removes the links of all runs but
    the previous one.
    """
    try:
        _prepare_links(link, container_id)
    # pods can write to this directory; a failure must not block other pods from starting
    except OSError as error:
        log.warning("cannot link a container's log", path=str(link), why=str(error))


def _prepare_links(link: Path, container_id: str) -> None:
    root = link.parents[3]  # the link is ROOT/pods/POD/CONTAINER/ATTEMPT.log
    directory = link.parent
    namespace, pod_name, _ = directory.parent.name.split("_", 2)
    for parent in (directory, root / CONTAINERS):
        _refuse_symlinks(parent)
        public_paths.create_directory(parent)
    for old in directory.glob(f"*{SUFFIX}"):
        is_previous_run = old.stem == str(int(link.stem) - 1)
        if not is_previous_run:
            _remove_container_symlinks(root, old)
            old.unlink()
    name_tail = f"_{namespace}_{directory.name}-{container_id}{SUFFIX}"
    symlink = root / CONTAINERS / f"{pod_name[: NAME_BYTES_MAX - len(name_tail)]}{name_tail}"
    with suppress(FileExistsError):  # left by a failed start attempt
        symlink.symlink_to(".." / link.relative_to(root))


def renew(link: Path, file: Path, *, symbolic: bool = False) -> None:
    """Point a run's link at the file that the runtime writes now."""
    try:
        _refuse_symlinks(link.parent)
        link.unlink(missing_ok=True)
        (os.symlink if symbolic else os.link)(file, link)
    except OSError as error:
        log.warning("cannot link a container's log", path=str(link), why=str(error))


def _refuse_symlinks(directory: Path) -> None:
    """Raise OSError if a pod that mounts /var/log has redirected a directory."""
    if os.path.realpath(directory) != str(directory):
        raise OSError(f"{directory} leads through a symlink")


def find(data_dir: Path, uid: str, container: str, attempt: int) -> list[Path]:
    """Return the link of a run, if it has one."""
    return list((root_of(data_dir) / PODS).glob(f"*_{uid}/{container}/{attempt}{SUFFIX}"))


def remove(data_dir: Path, uid: str) -> None:
    """Remove the links of a pod."""
    root = root_of(data_dir)
    for name in names_in(root / PODS):
        if name.endswith(f"_{uid}"):
            _remove_container_symlinks(root, root / PODS / name)
            container_files.remove(root / PODS / name)


def remove_all(data_dir: Path) -> None:
    """Remove the links of all pods. Other files, which pods wrote, stay as in any hostPath."""
    for name in (CONTAINERS, PODS):
        container_files.remove(root_of(data_dir) / name)


def _remove_container_symlinks(root: Path, path: Path) -> None:
    """Remove the symlinks in `containers` that point to `path`, or to anything below it."""
    target = f"../{path.relative_to(root)}/"
    pod_dir_name = path.relative_to(root / PODS).parts[0]
    pod_name = pod_dir_name.split("_")[1]  # NAMESPACE_POD_UID
    for name in names_in(root / CONTAINERS):
        # A symlink's name starts with the pod's name, which may have been truncated.
        if pod_name.startswith(name.partition("_")[0]):
            # The entry may be another pod's link that was just removed, or a file that a pod wrote.
            with suppress(OSError):
                destination = os.readlink(f"{root}/{CONTAINERS}/{name}")
                if f"{destination}/".startswith(target):
                    (root / CONTAINERS / name).unlink()
