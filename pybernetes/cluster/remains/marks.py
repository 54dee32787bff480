"""Reads where a process runs, and the marks of pods, which have no `titles`."""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.formats import mountinfo
from pybernetes.linux import IS_LINUX
from pybernetes.linux.pids import read_proc_file

_SHARED_FILE: Final = re.compile(r"/nodes/node-\d+/pods/[^/]+/(hosts|hostname|resolv\.conf)")
"""Matches the files that the containers of a pod have mounted in /etc, below the data directory."""


class Namespaces(NamedTuple):
    """Some namespaces of a process, each as the kernel names it: `net:[4026531840]`."""

    user: str = ""
    pid: str = ""
    net: str = ""
    mnt: str = ""


def namespace(pid: int, kind: str) -> str:
    """Return one namespace of a process; empty if it has exited, or we may not inspect it."""
    try:
        return os.readlink(f"/proc/{pid}/ns/{kind}") if IS_LINUX else ""
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return ""


def namespaces_of(pid: int) -> Namespaces:
    """Return the namespaces of a process; see `namespace`."""
    return Namespaces(*(namespace(pid, kind) for kind in Namespaces._fields))


def working_directory(pid: int) -> Path | None:
    """Return the path that a process's working directory has now; None if that is unknown."""
    if not IS_LINUX:
        import psutil

        try:
            return Path(psutil.Process(pid).cwd())
        except psutil.Error:
            return None
    try:
        return Path(os.readlink(f"/proc/{pid}/cwd"))
    except OSError:  # the process has exited
        return None


def sees_same_directory(pid: int, directory: Path) -> bool:
    """Return whether a path leads to the same place for another process.

    If the directory is gone, its nearest remaining ancestor is compared.
    """
    existing = _nearest_existing(directory)
    try:
        return os.path.samefile(existing, f"/proc/{pid}/root{existing}")
    except OSError:  # that process lacks the path, or has exited
        return False


def containers(pids: Iterable[int], data_dir: Path) -> Iterator[int]:
    """Yield the processes that are in the PID namespace of one of a cluster's containers.

    A container dies with its shim, unless its program changes its user. Its mounts still tell whose
    it is: /etc/hosts and its like come from the data directory, even after that is deleted.
    """
    own_namespace = namespace(os.getpid(), "pid")
    is_container_by_namespace = {"": False, own_namespace: False}
    for pid in pids:
        pid_namespace = namespace(pid, "pid")
        if pid_namespace not in is_container_by_namespace:
            is_container_by_namespace[pid_namespace] = _has_shared_file(pid, data_dir)
        if is_container_by_namespace[pid_namespace]:
            yield pid


def scope_members(data_dir: Path) -> Iterator[int]:
    """Yield the processes in the systemd scope of a rootless cluster."""
    if not IS_LINUX:
        return
    from pybernetes.services.nodeagent.cgroups import delegation

    for scope in delegation.scopes_of(data_dir):
        for cgroup, _, _ in os.walk(scope):
            with suppress(OSError):  # systemd has removed the cgroup meanwhile
                yield from map(int, Path(cgroup, "cgroup.procs").read_bytes().split())


def _has_shared_file(pid: int, data_dir: Path) -> bool:
    try:
        content = os.fsencode(read_proc_file(pid, "mountinfo") or "")
    except OSError:  # EINVAL: the process is exiting
        return False
    for mounted in mountinfo.parse(content, containing="/pods/"):
        match = _SHARED_FILE.search(mounted.root)
        if match and mounted.path == f"/etc/{match[1]}":
            parent = mounted.root[: match.start()] or "/"
            return (mounted.device, Path(parent)) == _place_on_device(data_dir)
    return False


def _place_on_device(directory: Path) -> tuple[str, Path]:
    """Return the device of a directory, and its path from the root of that device's file system."""
    from pybernetes.linux import mounting

    real_path = os.path.realpath(directory)
    mounted = mounting.mount_of(real_path)
    return mounted.device, Path(mounted.root, Path(real_path).relative_to(mounted.path))


def _nearest_existing(directory: Path) -> str:
    existing = next(path for path in (directory, *directory.parents) if os.path.exists(path))
    return os.path.realpath(existing)
