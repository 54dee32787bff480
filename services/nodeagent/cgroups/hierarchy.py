"""A common interface to cgroup v1 and cgroup v2.

A cgroup is named by its path below the hierarchy's root, such as `/kubepods/burstable/podUID`. The
formats of its files are in `core/resources/files.py`.
"""

import errno
import os
import signal
import time
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from pybernetes.formats.mountinfo import Mounted
from pybernetes.formats.proc_files import CGROUP_V2
from pybernetes.linux import apparmor_labels
from pybernetes.linux.files import read_kernel_file
from pybernetes.linux.mounting import is_below
from pybernetes.linux.pids import read_cgroups
from pybernetes.primitives.dataclass import dataclass

from ..core.resources.files import (
    READ_V1,
    READ_V2,
    Setting,
    Usage,
    settings_v1,
    settings_v2,
    usage_v1,
    usage_v2,
)
from ..core.resources.groups import Values
from ..core.resources.psi import KINDS, Stalls, stalls_of
from .delegation import LEAF, MOUNT, missing_controllers

TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
CONTROLLERS: Final = ("memory", "cpu", "cpuacct", "pids", "hugetlb")
"""The cgroup controllers, with memory first.

A v2 cgroup that has processes rejects the memory controller, but would accept cpu or pids and then
allow only threaded children.
"""
IO_V1: Final = "blkio"
IO_V2: Final = "io"
"""The I/O controller is used only for accounting, so limits apply even if it is not delegated."""
KILL_TIMEOUT_S: Final = 2.0
"""How long to wait for killed processes to leave their cgroup."""
POLL_INTERVAL_S: Final = 0.002
PROCS_FILE: Final = "cgroup.procs"


class Unavailable(Exception):
    """Cgroups cannot be used; the message gives the reason."""


class Hierarchy(Protocol):
    """Creates, updates, reads and removes cgroups. Raises OSError."""

    def make(self, group: str, values: Values) -> None:
        """Create a cgroup and its ancestors, or update it if it exists."""
        ...

    def change(self, group: str, values: Values) -> None:
        """Update the settings of an existing cgroup."""
        ...

    def missing_controllers(self) -> set[str]:
        """Return which of the cpu and memory controllers are unavailable."""
        ...

    def remove(self, group: str) -> None:
        """Remove a cgroup recursively, killing its remaining processes."""
        ...

    def children(self, group: str) -> set[str]:
        """Return the names of the child cgroups; empty if the cgroup does not exist."""
        ...

    def directory(self, group: str) -> Path:
        """Return a cgroup's directory; under cgroup v1, the first of several."""
        ...

    def has_processes(self, group: str) -> bool:
        """Return whether a cgroup or any of its descendants has processes."""
        ...

    def usage(self, group: str, only: Container[str] = ()) -> Usage | None:
        """Return a cgroup's resource usage, or None if it does not exist.

        If `only` is not empty, just the cgroup files that it names are read. The values that come
        from other files are then zero.
        """
        ...

    def stalls(self, group: str) -> Stalls:
        """Return a cgroup's pressure stall information (PSI); empty if unsupported."""
        ...

    def procs_files(self, group: str) -> list[str]:
        """Return the `cgroup.procs` files that a process writes its PID to in order to join."""
        ...

    def oom_kill_file(self, group: str) -> str:
        """Return the path of the file that has the cgroup's `oom_kill` counter."""
        ...

    def of(self, pid: int) -> str:
        """Return the cgroup of a process; empty if the process has exited."""
        ...


@dataclass(frozen=True, slots=True)
class Mount:
    """The mount point of a hierarchy, and the cgroup that is mounted there."""

    path: Path
    root: str = "/"


class V2:
    """The unified hierarchy of cgroup v2."""

    def __init__(self, mount: Mount) -> None:
        self._mount = mount

    def make(self, group: str, values: Values) -> None:
        path = self._mount.path
        for name in filter(None, group.split("/")):
            available = _read_or_empty(path / "cgroup.controllers").split()
            enabled = _read_or_empty(path / "cgroup.subtree_control").split()
            for controller in CONTROLLERS:
                if controller in available and controller not in enabled:
                    self._enable(path, controller)
            if IO_V2 in available and IO_V2 not in enabled:
                with suppress(OSError):
                    (path / "cgroup.subtree_control").write_text(f"+{IO_V2}")
            path /= name
            path.mkdir(exist_ok=True)
        self.change(group, values)

    def _enable(self, path: Path, controller: str) -> None:
        """Enable a controller for child cgroups.

        The kernel refuses this while the cgroup itself has processes, except in the host's root
        cgroup. So if the mounted cgroup belongs to a container or a systemd scope, its processes
        are first moved into a child cgroup, whose name is `LEAF`.
        """
        # Every cgroup but the host's root has the file `cgroup.type`.
        must_be_empty = path == self._mount.path and (path / "cgroup.type").exists()
        deadline_s = time.monotonic() + KILL_TIMEOUT_S
        while True:
            if must_be_empty:
                _move_processes(path, path / LEAF)
            try:
                return _write(path, Setting(controller, "cgroup.subtree_control", f"+{controller}"))
            except OSError as error:  # EBUSY: a process has forked meanwhile, or is still exiting
                may_pass_soon = must_be_empty and error.errno == errno.EBUSY
                if not may_pass_soon or time.monotonic() > deadline_s:
                    raise
                time.sleep(POLL_INTERVAL_S)

    def missing_controllers(self) -> set[str]:
        return missing_controllers(self._mount.path)

    def change(self, group: str, values: Values) -> None:
        path = _cgroup_dir(self._mount, group)
        controllers = _read_or_empty(path / "cgroup.controllers").split()
        for setting in settings_v2(values):
            if setting.controller in controllers:
                _write(path, setting)

    def remove(self, group: str) -> None:
        _remove_cgroups([_cgroup_dir(self._mount, group)])

    def children(self, group: str) -> set[str]:
        return _child_names(_cgroup_dir(self._mount, group))

    def directory(self, group: str) -> Path:
        return _cgroup_dir(self._mount, group)

    def has_processes(self, group: str) -> bool:
        return _has_processes(_cgroup_dir(self._mount, group))

    def usage(self, group: str, only: Container[str] = ()) -> Usage | None:
        path = _cgroup_dir(self._mount, group)
        contents = {
            name: _read_or_empty(path / name) for name in READ_V2 if not only or name in only
        }
        return usage_v2(contents) if any(contents.values()) else None

    def stalls(self, group: str) -> Stalls:
        path = _cgroup_dir(self._mount, group)
        return stalls_of({kind: _read_or_empty(path / f"{kind}.pressure") for kind in KINDS})

    def procs_files(self, group: str) -> list[str]:
        return [str(_cgroup_dir(self._mount, group) / PROCS_FILE)]

    def oom_kill_file(self, group: str) -> str:
        return str(_cgroup_dir(self._mount, group) / "memory.events")

    def of(self, pid: int) -> str:
        path = read_cgroups(pid).get(CGROUP_V2)
        return _relative(self._mount, path) if path else ""


class V1:
    """Cgroup v1: one hierarchy per set of controllers; a cgroup exists in all of them."""

    def __init__(self, mounts: Mapping[str, Mount]) -> None:
        self._mounts = mounts
        """Mounts keyed by controller, or by named hierarchy such as `name=systemd`."""

    def make(self, group: str, values: Values) -> None:
        for controller in CONTROLLERS:
            if controller in self._mounts:
                _cgroup_dir(self._mounts[controller], group).mkdir(parents=True, exist_ok=True)
        if IO_V1 in self._mounts:
            with suppress(OSError):
                _cgroup_dir(self._mounts[IO_V1], group).mkdir(parents=True, exist_ok=True)
        self.change(group, values)

    def change(self, group: str, values: Values) -> None:
        for setting in settings_v1(values):
            if setting.controller in self._mounts:
                _write(_cgroup_dir(self._mounts[setting.controller], group), setting)

    def missing_controllers(self) -> set[str]:
        return {"cpu", "memory"} - self._mounts.keys()

    def remove(self, group: str) -> None:
        # `directory` is removed last: the agent locks it, and that lock also protects the cgroup's
        # directories of the other controllers.
        locked = self.directory(group)
        paths = [_cgroup_dir(mount, group) for mount in self._distinct_mounts()]
        others = [path for path in paths if path != locked]
        _remove_cgroups([*others, locked])

    def children(self, group: str) -> set[str]:
        return {
            name
            for mount in self._distinct_mounts()
            for name in _child_names(_cgroup_dir(mount, group))
        }

    def directory(self, group: str) -> Path:
        return min(
            _cgroup_dir(self._mounts[name], group) for name in CONTROLLERS if name in self._mounts
        )

    def has_processes(self, group: str) -> bool:
        return any(_has_processes(_cgroup_dir(mount, group)) for mount in self._distinct_mounts())

    def usage(self, group: str, only: Container[str] = ()) -> Usage | None:
        contents = {
            name: _read_or_empty(_cgroup_dir(self._mounts[controller], group) / name)
            for controller, name in READ_V1
            if controller in self._mounts and (not only or name in only)
        }
        return usage_v1(contents, TICKS_PER_S) if any(contents.values()) else None

    def stalls(self, group: str) -> Stalls:
        """Return an empty result: cgroup v1 has no PSI."""
        return {}

    def procs_files(self, group: str) -> list[str]:
        paths = {
            _cgroup_dir(self._mounts[name], group) for name in CONTROLLERS if name in self._mounts
        }
        if IO_V1 in self._mounts:
            io_dir = _cgroup_dir(self._mounts[IO_V1], group)
            if io_dir.is_dir():
                paths.add(io_dir)
        return sorted(str(path / PROCS_FILE) for path in paths)

    def oom_kill_file(self, group: str) -> str:
        if "memory" not in self._mounts:
            return ""
        return str(_cgroup_dir(self._mounts["memory"], group) / "memory.oom_control")

    def of(self, pid: int) -> str:
        path = read_cgroups(pid).get("cpuacct")
        mount = self._mounts.get("cpuacct")
        return _relative(mount, path) if path and mount else ""

    def _distinct_mounts(self) -> Iterable[Mount]:
        return {mount.path: mount for mount in self._mounts.values()}.values()


def find(host_mounts: Iterable[Mounted]) -> Hierarchy:
    """Find the cgroup hierarchy among the host's mounts. Raises Unavailable."""
    v1_mounts: dict[str, Mount] = {}
    v2_mount: Mount | None = None
    # Later mounts win. Other programs mount cgroups for themselves, so the usual place comes last.
    for mounted in sorted(host_mounts, key=lambda mounted: is_below(mounted.path, str(MOUNT))):
        if mounted.type == "cgroup2":
            is_subtree = v2_mount is not None and v2_mount.path in Path(mounted.path).parents
            if not is_subtree:
                v2_mount = Mount(Path(mounted.path), mounted.root)
        elif mounted.type == "cgroup":
            names = (name for name in mounted.options.split(",") if name not in ("rw", "ro"))
            v1_mounts |= {name: Mount(Path(mounted.path), mounted.root) for name in names}
    if "memory" in v1_mounts or "cpu" in v1_mounts:
        if v2_mount:
            # The host mounts both versions. No limits are set in the v2 hierarchy, but its cgroups
            # are listed and removed with the others.
            v1_mounts["unified"] = v2_mount
        return V1(v1_mounts)
    if v2_mount is None:
        raise Unavailable("no cgroup file system is mounted")
    return V2(v2_mount)


def _cgroup_dir(mount: Mount, group: str) -> Path:
    return mount.path / group.strip("/")


def _relative(mount: Mount, path: str) -> str:
    """Return a cgroup path relative to the mount; a container may see only a subtree."""
    if mount.root == "/":
        return path
    return path.removeprefix(mount.root) or "/"


def _write(path: Path, setting: Setting) -> None:
    try:
        (path / setting.file).write_text(setting.text)
    except FileNotFoundError:
        if path.is_dir():  # the kernel lacks this setting, such as the swap limit
            return
        raise
    except OSError as error:
        raise OSError(error.errno, f"{setting.file}: {error.strerror}", str(path)) from error


def _read_or_empty(path: Path) -> str:
    """Return the text of a cgroup's file; "" if the file or the cgroup does not exist."""
    try:
        return read_kernel_file(path)
    except FileNotFoundError, NotADirectoryError:
        return ""
    except OSError as error:
        if error.errno in (errno.ENODEV, errno.EOPNOTSUPP):  # the cgroup is being removed
            return ""
        raise


def _move_processes(source: Path, target: Path) -> None:
    for pid in _read_or_empty(source / PROCS_FILE).split():
        target.mkdir(exist_ok=True)
        with suppress(ProcessLookupError):
            (target / PROCS_FILE).write_text(pid)


def _child_names(path: Path) -> set[str]:
    try:
        with os.scandir(path) as entries:
            return {entry.name for entry in entries if entry.is_dir(follow_symlinks=False)}
    except FileNotFoundError:
        return set()


def _has_processes(path: Path) -> bool:
    return any(_read_or_empty(cgroup / PROCS_FILE) for cgroup in _deepest_first(path))


def _remove_cgroups(paths: Iterable[Path]) -> None:
    """Remove cgroups, deepest first; kill their processes and wait for them to exit."""
    deadline_s = time.monotonic() + KILL_TIMEOUT_S
    for path in [cgroup for top in paths for cgroup in _deepest_first(top)]:
        _kill_and_remove(path, deadline_s)


def _kill_and_remove(path: Path, deadline_s: float) -> None:
    while True:
        try:
            path.rmdir()
        except FileNotFoundError:
            return
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline_s:
                raise
            _kill_processes(path)
            time.sleep(POLL_INTERVAL_S)  # cgroup v1 has no notification that a cgroup is empty
        else:
            return


def _deepest_first(path: Path) -> Iterator[Path]:
    for name in sorted(_child_names(path)):
        yield from _deepest_first(path / name)
    yield path


def _kill_processes(path: Path) -> None:
    for pid in _read_or_empty(path / PROCS_FILE).split():
        if pid == "0":  # a process of another PID namespace; `kill` would hit our own group
            continue
        try:
            apparmor_labels.send_signal(os.kill, int(pid), signal.SIGKILL)
        except ProcessLookupError:
            continue
