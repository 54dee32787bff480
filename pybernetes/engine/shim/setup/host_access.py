"""Which of the host's files a container without an image may read, for each way of confining it.

The container does not see the *hidden* and *masked* directories of its spec, except for the
*shared* paths. Of what remains, it may read the *public* files: those that every user may read.

    mode      hides directories with         keeps private files out with
    ROOT      mounts                         a public view (`namespaced/host_secrets.py`)
    USER      mounts                         that view or, without subordinate IDs, `find_private`
    TRACED    the tracer, and Landlock       the tracer (`traced/root.py`)
    PLAIN     Landlock                       `find_private`
"""

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress

from pybernetes.linux import landlock
from pybernetes.linux.landlock import Rule

from ...spec import Spec

TEMPORARY_DIRECTORIES = ("/tmp", "/run", "/var/tmp")
"""The hidden directories to which every user may write."""
PACKAGE_DIRECTORY_NAMES = frozenset({"__pycache__", "node_modules", "site-packages", "toolchains"})
"""Directories with installed code, which have many files and no credentials."""
WRITABLE_KERNEL_FILES = (
    "/dev/full",
    "/dev/null",
    "/dev/ptmx",
    "/dev/pts",
    "/dev/random",
    "/dev/tty",
    "/dev/urandom",
    "/dev/zero",
    "/proc",
)


def is_public(mode: int) -> bool:
    """Return whether every user may read a file, or enter a directory, that has this mode."""
    return bool(mode & (stat.S_IXOTH if stat.S_ISDIR(mode) else stat.S_IROTH))


def find_private(top: str) -> Iterator[str]:
    """Yield the outermost paths below a directory that are not public."""
    directories = [top]
    while directories:
        for entry in _entries(directories.pop()):
            with suppress(FileNotFoundError):  # it has just been removed
                mode = entry.stat(follow_symlinks=False).st_mode
                if not is_public(mode):
                    yield entry.path
                elif stat.S_ISDIR(mode) and entry.name not in PACKAGE_DIRECTORY_NAMES:
                    directories.append(entry.path)


def read_rules(spec: Spec, *, private: Collection[str] = ()) -> Iterator[Rule]:
    """Yield the Landlock rules for the host's files that a container sees, less `private`."""
    excluded = {*spec.hidden, *spec.masked, *private, "/dev"}
    ancestors = {ancestor for path in excluded for ancestor in _ancestors(path)}
    for top in ("/", *spec.shared):
        for path in _paths_around(top, excluded, ancestors):
            yield Rule(path, landlock.READ)


def confine_plain(spec: Spec, *, is_command: bool) -> Spec:
    """Confine a PLAIN container, or a command in it; return the spec with its new environment.

    Nothing can replace the hidden directories, so HOME and TMPDIR lead to the scratch directory.
    """
    private = [path for top in spec.shared for path in find_private(top)]
    writable = (spec.scratch, *WRITABLE_KERNEL_FILES)
    rules = [*read_rules(spec, private=private)]
    rules.append(Rule(os.path.realpath("/etc/resolv.conf"), landlock.READ))  # often in /run
    # A project's directories must be listable even if they hold an excluded path.
    rules += [Rule(path, landlock.READ_DIRECTORY) for path in spec.shared if os.path.isdir(path)]
    rules += [Rule(path, landlock.READ_WRITE) for path in writable]
    # A command has a domain of its own, and must be able to signal the container's processes.
    landlock.restrict(rules, scopes_signals=not is_command)
    return spec._replace(env={"HOME": spec.scratch, "TMPDIR": spec.scratch, **spec.env})


def _paths_around(top: str, excluded: set[str], ancestors: set[str]) -> Iterator[str]:
    """Yield the fewest paths that hold everything in `top` but the excluded paths.

    `ancestors` are the directories above those paths.
    """
    if top in excluded:
        return
    if top not in ancestors:
        yield top
        return
    for entry in _entries(top):
        yield from _paths_around(entry.path, excluded, ancestors)


def _ancestors(path: str) -> Iterator[str]:
    while (parent := os.path.dirname(path)) != path:
        yield parent
        path = parent


def _entries(directory: str) -> list[os.DirEntry[str]]:
    try:
        return list(os.scandir(directory))
    except FileNotFoundError, NotADirectoryError, PermissionError:  # nothing there can be read
        return []
