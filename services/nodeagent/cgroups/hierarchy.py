"""One interface to cgroup v1 and cgroup v2.

A group is named by its path below the root of the hierarchy, as `/kubepods/burstable/podUID`.
"""

import errno
import os
import signal
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from pybernetes.component.pids import told
from pybernetes.machinery.dataclass import dataclass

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
from .delegation import LEAF, missing_controllers

TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
CONTROLLERS: Final = ("memory", "cpu", "cpuacct", "pids", "hugetlb")
"""Memory comes first. A cgroup v2 with processes refuses it, but would accept cpu or pids and then
allow its children only threads."""
IO_V1: Final = "blkio"
IO_V2: Final = "io"
"""Only counts disk I/O: where it is not delegated to us, limits apply without it."""
ENDING_S: Final = 2.0
"""How long processes that were killed may take to leave their group."""
LOOK_S: Final = 0.002
PROCESSES: Final = "cgroup.procs"


class Unavailable(Exception):
    """No control groups are to be had; the text says why."""


class Hierarchy(Protocol):
    """Makes groups, sets them, reads them, removes them. Raises OSError."""

    def make(self, group: str, values: Values) -> None:
        """Make a group with all above it, or bring it up to date."""
        ...

    def change(self, group: str, values: Values) -> None:
        """Give other settings to a group that is there."""
        ...

    def missing_controllers(self) -> set[str]:
        """Return those of cpu and memory that cannot be limited."""
        ...

    def remove(self, group: str) -> None:
        """Remove a group and all below it, and end what still runs there."""
        ...

    def below(self, group: str) -> set[str]:
        """Return the names of the groups in a group; none if it does not exist."""
        ...

    def directory(self, group: str) -> Path:
        """Return where a group is; where it is first, if that is in several places."""
        ...

    def has_processes(self, group: str) -> bool:
        """Say whether anything runs in a group, or below it."""
        ...

    def usage(self, group: str) -> Usage | None:
        """Return what a group has used; None when it is not there."""
        ...

    def stalls(self, group: str) -> Stalls:
        """Return how long a group had to wait; nothing where the kernel does not count that."""
        ...

    def doors(self, group: str) -> list[str]:
        """Return the files into which a process writes itself to belong to a group."""
        ...

    def kills(self, group: str) -> str:
        """Return the file that counts, at `oom_kill`, who was ended for want of memory."""
        ...

    def of(self, pid: int) -> str:
        """Return the group of a process; empty when it is gone."""
        ...


@dataclass(frozen=True, slots=True)
class Mount:
    """Where a hierarchy is, and which of its groups is the first to be seen there."""

    path: Path
    root: str = "/"


class V2:
    """One hierarchy for everything."""

    def __init__(self, mount: Mount) -> None:
        self._mount = mount

    def make(self, group: str, values: Values) -> None:
        """Make a group with all above it, or bring it up to date."""
        path = self._mount.path
        for name in filter(None, group.split("/")):
            offered = _read(path / "cgroup.controllers").split()
            on = _read(path / "cgroup.subtree_control").split()
            for controller in CONTROLLERS:
                if controller in offered and controller not in on:
                    self._enable(path, controller)
            if IO_V2 in offered and IO_V2 not in on:
                with suppress(OSError):
                    (path / "cgroup.subtree_control").write_text(f"+{IO_V2}")
            path /= name
            path.mkdir(exist_ok=True)
        self.change(group, values)

    def _enable(self, path: Path, controller: str) -> None:
        """Pass a controller on. The cgroup of a container or a scope must first be emptied."""
        must_be_empty = path == self._mount.path and (path / "cgroup.type").exists()
        until_s = time.monotonic() + ENDING_S
        while True:
            if must_be_empty:
                _move_processes(path, path / LEAF)
            try:
                return _write(path, Setting(controller, "cgroup.subtree_control", f"+{controller}"))
            except OSError as error:  # EBUSY: a process has forked meanwhile, or is still exiting
                if not must_be_empty or error.errno != errno.EBUSY or time.monotonic() > until_s:
                    raise
                time.sleep(LOOK_S)

    def missing_controllers(self) -> set[str]:
        """Return those of cpu and memory that cannot be limited."""
        return missing_controllers(self._mount.path)

    def change(self, group: str, values: Values) -> None:
        """Give other settings to a group that is there."""
        path = _at(self._mount, group)
        has = _read(path / "cgroup.controllers").split()
        for each in settings_v2(values):
            if each.controller in has:
                _write(path, each)

    def remove(self, group: str) -> None:
        """Remove a group and all below it, and end what still runs there."""
        _remove([_at(self._mount, group)])

    def below(self, group: str) -> set[str]:
        """Return the names of the groups in a group; none if it does not exist."""
        return _groups(_at(self._mount, group))

    def directory(self, group: str) -> Path:
        """Return where a group is."""
        return _at(self._mount, group)

    def has_processes(self, group: str) -> bool:
        """Say whether anything runs in a group, or below it."""
        return _has_processes(_at(self._mount, group))

    def usage(self, group: str) -> Usage | None:
        """Return what a group has used; None when it is not there."""
        path = _at(self._mount, group)
        said = {name: _read(path / name) for name in READ_V2}
        return usage_v2(said) if any(said.values()) else None

    def stalls(self, group: str) -> Stalls:
        """Return how long a group had to wait; nothing where the kernel does not count that."""
        path = _at(self._mount, group)
        return stalls_of({kind: _read(path / f"{kind}.pressure") for kind in KINDS})

    def doors(self, group: str) -> list[str]:
        """Return the files into which a process writes itself to belong to a group."""
        return [str(_at(self._mount, group) / PROCESSES)]

    def kills(self, group: str) -> str:
        """Return the file that counts, at `oom_kill`, who was ended for want of memory."""
        return str(_at(self._mount, group) / "memory.events")

    def of(self, pid: int) -> str:
        """Return the group of a process; empty when it is gone."""
        for line in (told(pid, "cgroup") or "").splitlines():
            number, _, path = line.split(":", 2)
            if number == "0":
                return _relative(self._mount, path)
        return ""


class V1:
    """A hierarchy for each controller, or for a few together; a group is in all of them."""

    def __init__(self, mounts: Mapping[str, Mount]) -> None:
        self._mounts = mounts
        """By controller, and by `name=systemd` and its like, which limit nothing."""

    def make(self, group: str, values: Values) -> None:
        """Make a group with all above it, or bring it up to date."""
        for controller in CONTROLLERS:
            if controller in self._mounts:
                _at(self._mounts[controller], group).mkdir(parents=True, exist_ok=True)
        if IO_V1 in self._mounts:
            with suppress(OSError):
                _at(self._mounts[IO_V1], group).mkdir(parents=True, exist_ok=True)
        self.change(group, values)

    def change(self, group: str, values: Values) -> None:
        """Give other settings to a group that is there."""
        for each in settings_v1(values):
            if each.controller in self._mounts:
                _write(_at(self._mounts[each.controller], group), each)

    def missing_controllers(self) -> set[str]:
        """Return those of cpu and memory that cannot be limited."""
        return {"cpu", "memory"} - self._mounts.keys()

    def remove(self, group: str) -> None:
        """Remove a group and all below it, and end what still runs there."""
        # `directory` goes after those of the other controllers: its lock protects them all.
        paths = (_at(mount, group) for mount in self._distinct())
        _remove(sorted(paths, key=self.directory(group).__eq__))

    def below(self, group: str) -> set[str]:
        """Return the names of the groups in a group; none if it does not exist."""
        return {name for mount in self._distinct() for name in _groups(_at(mount, group))}

    def directory(self, group: str) -> Path:
        """Return where a group is first."""
        return min(_at(self._mounts[name], group) for name in CONTROLLERS if name in self._mounts)

    def has_processes(self, group: str) -> bool:
        """Say whether anything runs in a group, or below it, in any of the hierarchies."""
        return any(_has_processes(_at(mount, group)) for mount in self._distinct())

    def usage(self, group: str) -> Usage | None:
        """Return what a group has used; None when it is not there."""
        said = {
            name: _read(_at(self._mounts[controller], group) / name)
            for controller, name in READ_V1
            if controller in self._mounts
        }
        return usage_v1(said, TICKS_PER_S) if any(said.values()) else None

    def stalls(self, group: str) -> Stalls:
        """Return nothing: version 1 does not count that."""
        return {}

    def doors(self, group: str) -> list[str]:
        """Return the files into which a process writes itself to belong to a group."""
        paths = {_at(self._mounts[name], group) for name in CONTROLLERS if name in self._mounts}
        if IO_V1 in self._mounts and (io := _at(self._mounts[IO_V1], group)).is_dir():
            paths.add(io)
        return sorted(str(path / PROCESSES) for path in paths)

    def kills(self, group: str) -> str:
        """Return the file that counts, at `oom_kill`, who was ended for want of memory."""
        if "memory" not in self._mounts:
            return ""
        return str(_at(self._mounts["memory"], group) / "memory.oom_control")

    def of(self, pid: int) -> str:
        """Return the group of a process; empty when it is gone."""
        for line in (told(pid, "cgroup") or "").splitlines():
            _, controllers, path = line.split(":", 2)
            if "cpuacct" in controllers.split(",") and "cpuacct" in self._mounts:
                return _relative(self._mounts["cpuacct"], path)
        return ""

    def _distinct(self) -> Iterable[Mount]:
        return {mount.path: mount for mount in self._mounts.values()}.values()


def find(mountinfo: str) -> Hierarchy:
    """Return the hierarchy that a /proc/self/mountinfo tells of. Raises Unavailable."""
    first: dict[str, Mount] = {}
    second: Mount | None = None
    for line in mountinfo.splitlines():
        left, _, right = line.partition(" - ")
        root, path = left.split()[3:5]
        kind, _, options = right.split()[:3]
        if kind == "cgroup2":
            second = second or Mount(Path(path), root)
        elif kind == "cgroup":
            names = (each for each in options.split(",") if each not in ("rw", "ro"))
            first |= {name: Mount(Path(path), root) for name in names}
    if "memory" in first or "cpu" in first:
        return V1(first | ({"unified": second} if second else {}))
    if second is None:
        raise Unavailable("no cgroup file system is mounted")
    return V2(second)


def _at(mount: Mount, group: str) -> Path:
    return mount.path / group.strip("/")


def _relative(mount: Mount, path: str) -> str:
    """Return a group as it is named here: a container may see a part of a hierarchy only."""
    return path if mount.root == "/" else path.removeprefix(mount.root) or "/"


def _write(path: Path, setting: Setting) -> None:
    try:
        (path / setting.file).write_text(setting.text)
    except FileNotFoundError:
        if path.is_dir():  # a kernel without this limit, such as one of swap
            return
        raise
    except OSError as error:
        raise OSError(error.errno, f"{setting.file}: {error.strerror}", str(path)) from error


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except OSError as error:
        if error.errno in (errno.ENODEV, errno.EOPNOTSUPP):  # it is being removed
            return ""
        raise


def _move_processes(source: Path, target: Path) -> None:
    for pid in _read(source / PROCESSES).split():
        target.mkdir(exist_ok=True)
        with suppress(ProcessLookupError):
            (target / PROCESSES).write_text(pid)


def _groups(path: Path) -> set[str]:
    try:
        with os.scandir(path) as found:
            return {each.name for each in found if each.is_dir(follow_symlinks=False)}
    except FileNotFoundError:
        return set()


def _has_processes(path: Path) -> bool:
    return any(_read(each / PROCESSES) for each in _deepest_first(path))


def _remove(paths: Iterable[Path]) -> None:
    """Remove groups, deepest first; whoever runs there is ended, and waited for."""
    until_s = time.monotonic() + ENDING_S
    for path in [each for top in paths for each in _deepest_first(top)]:
        while True:
            try:
                path.rmdir()
            except FileNotFoundError:
                pass
            except OSError as error:
                if error.errno != errno.EBUSY or time.monotonic() > until_s:
                    raise
                _kill(path)
                time.sleep(LOOK_S)  # version 1 tells nobody when a group has become empty
                continue
            break


def _deepest_first(path: Path) -> Iterator[Path]:
    for name in sorted(_groups(path)):
        yield from _deepest_first(path / name)
    yield path


def _kill(path: Path) -> None:
    for pid in _read(path / PROCESSES).split():
        try:
            os.kill(int(pid), signal.SIGKILL)
        except ProcessLookupError:
            continue
