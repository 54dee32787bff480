"""Decides which of the host's files a container without an image sees.

Such a container reads the host's world-readable files, and its writes never reach them.
`pybernetes.engine` enforces that, with three lists of paths:

- *Hidden* directories are replaced by empty ones: homes, temporary directories and /run.
- *Shared* roots are made visible again inside those. They are the projects that the container
  needs: those of the agent's own Python, PATH and working directory, and those that its command,
  environment or working directory name.
- *Masked* paths are never visible: clusters' data directories, wherever they are.

A *closed* directory is one that other users cannot enter. A *barrier* is a hidden directory, a home
or a closed directory on the way to a path. A *private* directory holds a cluster's or a node's
data, and is never shared.

What is shared is normally the entry just below the innermost barrier. For a command that names

    /home/ann/shop/src/main.py      /home/ann/shop is shared
    /home/ann/.pyenv/shims/python   /home/ann/.pyenv is shared, since it is one of TOOLCHAINS
    /home/ann/.config/app.py        nothing is shared: a pod may not ask for other dot directories
    /home/ann/Downloads/key.json    nothing is shared: in a home, a pod may ask only for programs
    /usr/bin/env                    nothing needs sharing, since there is no barrier
"""

import os
import re
import shutil
import stat
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from pathlib import Path
from typing import Final

from pybernetes.engine.spec import Spec

from ...boundaries import raise_if_exhausted
from ...config import Config
from ...host import private_dirs
from ...host.private_dirs import is_private
from ..protocol import ContainerConfig

TEMP_DIRS: Final = (Path("/tmp"), Path("/var/tmp"))
RUN: Final = Path("/run")
HOMES_DIR = Path("/home")
ROOT_HOME = Path("/root")
TOOLCHAINS: Final = (
    ".asdf",
    ".cache/pypoetry/virtualenvs",
    ".cargo/bin",
    ".conda/envs",
    ".local/bin",
    ".local/lib",
    ".local/pipx",
    ".local/share/hatch",
    ".local/share/mise",
    ".local/share/pipx",
    ".local/share/uv/python",
    ".local/share/uv/tools",
    ".local/share/virtualenvs",
    ".nix-profile",
    ".nvm",
    ".pyenv",
    ".rustup",
    ".venv",
    ".venvs",
    ".virtualenvs",
)
"""The only dot directories of a home that a pod can request; others tend to hold credentials."""
SCRIPT_SUFFIXES: Final = (".py", ".pyz", ".sh", ".js", ".rb", ".pl", ".jar")
PATH_IN_TEXT: Final = re.compile(r"(?<![\w./])/[\w.@+~/-]{2,4095}")
"""Finds an absolute path inside a longer text, as in `--config=/etc/app.yaml`."""
NAMED_MAX: Final = 256
"""The limit on paths that are looked up for one container."""
SYMLINKS_MAX: Final = 40
"""The kernel's limit on the symlinks in one path."""
AGENT_ROOTS_TTL_S: Final = 5.0
"""How long the lookup of the agent's own roots is cached."""


def with_host_view(spec: Spec, node: Config, config: ContainerConfig) -> Spec:
    """Return the engine's spec of a container, with the hidden, shared and masked paths added."""
    hidden = [*TEMP_DIRS, RUN, HOMES_DIR, ROOT_HOME, *_own_homes()]
    # A home may be inside a hidden directory. The directories between them are no projects.
    above_homes = [
        path for home in _own_homes() for path in home.parents if _is_below(path, hidden)
    ]
    never_shared = (*hidden, *above_homes)
    masked = [*private_dirs.own_directories(node), *private_dirs.registered_directories()]
    # This number changes every AGENT_ROOTS_TTL_S, which expires the cache of `_agent_roots`.
    cache_period = time.monotonic() // AGENT_ROOTS_TTL_S
    roots = set(_agent_roots(never_shared, cache_period))
    for path in _named_paths(config, spec.env["PATH"]):
        roots.update(_roots_to_share(path, never_shared, is_trusted=False))
    return spec._replace(
        hidden=sorted({str(path) for path in hidden}),
        shared=_outermost(
            path for path in roots if _is_listable(path) and not _is_below(path, masked)
        ),
        masked=_outermost(masked),
    )


def _own_homes() -> frozenset[Path]:
    """Return the home of the agent's user, and of the user who ran sudo."""
    return _resolve_homes(os.path.expanduser("~"), os.environ.get("SUDO_USER", ""))


@lru_cache(maxsize=1)
def _resolve_homes(own_home: str, sudo_user: str) -> frozenset[Path]:
    homes = (own_home, os.path.expanduser(f"~{sudo_user}"))
    return frozenset(Path(home).resolve() for home in homes if os.path.isdir(home)) - {Path("/")}


@lru_cache(maxsize=2)
def _agent_roots(hidden: tuple[Path, ...], _period: float) -> frozenset[Path]:
    """Return the roots shared with every container. A new `_period` expires the cache."""
    paths = _agent_paths()
    return frozenset(
        root for path in paths for root in _roots_to_share(path, hidden, is_trusted=True)
    )


def _agent_paths() -> Iterator[Path]:
    """Yield the program directories of the user who started the node, including its PWD."""
    search_path = os.environ.get("PATH", "").split(os.pathsep)
    paths = (sys.prefix, sys.base_prefix, *sys.path, *search_path, os.environ.get("PWD", ""))
    toolchains = (str(home / name) for home in _own_homes() for name in TOOLCHAINS)
    for path in {*paths, *toolchains}:
        yield from _path_variants(path)


def _named_paths(config: ContainerConfig, search_path: str) -> Iterator[Path]:
    """Yield the host paths that a container mentions, and the interpreters of its virtualenvs."""
    words = (*config.command, config.working_dir, *config.args, *config.env.values())
    program = shutil.which(config.command[0], path=search_path) or ""
    # A path may be a whole word, or a part of one. The dictionaries serve as ordered sets.
    arguments = dict.fromkeys([program, *words[:NAMED_MAX]])
    embedded_paths = (match[0] for word in words for match in PATH_IN_TEXT.finditer(word))
    candidates = arguments | dict.fromkeys(islice(embedded_paths, NAMED_MAX))  # without duplicates
    search_paths = (value for name, value in config.env.items() if name.endswith("PATH"))
    program_dirs = {config.working_dir, *":".join(search_paths).split(":")}
    for candidate in candidates:
        for variant in _path_variants(candidate):
            if candidate in program_dirs or _may_request(variant):
                yield variant
            # A virtualenv's bin/python links to an interpreter elsewhere, which is needed too.
            if variant.parent.name == "bin":
                yield from _path_variants(str(variant.parent / "python"))


def _path_variants(path: str) -> set[Path]:
    """Return an existing absolute path as given, each symlink that it passes, and where it ends."""
    if not (path.startswith("/") and os.path.exists(path)):
        return set()
    as_given = Path("/", os.path.normpath(path).lstrip("/"))
    real_path = Path(os.path.realpath(path))
    if as_given == real_path:
        return {as_given}
    return {as_given, *islice(_symlinks_on_the_way(Path(path)), SYMLINKS_MAX), real_path}


def _symlinks_on_the_way(path: Path) -> Iterator[Path]:
    """Yield the symlinks that the kernel follows to resolve a path, without end in a loop.

    Nix's ~/.nix-profile, for example, reaches the store through two links in a hidden directory.
    """
    directory = Path("/")
    pending = list(reversed(path.parts))
    while pending:
        name = pending.pop()
        entry = directory.parent if name == ".." else directory / name
        try:
            target = entry.readlink()
        except OSError:  # not a symlink
            directory = entry
        else:
            yield entry
            pending += reversed(target.parts)  # those of an absolute target begin with "/"


def _may_request(path: Path) -> bool:
    """Return whether a container gets the project of a path by naming that path."""
    may_be_program = path.suffix in SCRIPT_SUFFIXES or os.access(path, os.X_OK)
    if any(map(_is_home, path.parents)):  # other files there are the user's documents
        return may_be_program and (path.is_file() or path.is_symlink())
    # A file such as /tmp/ready belongs to the container, even if the host also has one.
    return may_be_program or path.parent not in TEMP_DIRS


def _roots_to_share(path: Path, hidden: Sequence[Path], *, is_trusted: bool) -> Iterator[Path]:
    """Yield what must be shared to make `path` visible; nothing if it is visible or forbidden.

    `is_trusted` means that the path comes from the agent and not from a pod's spec.
    """
    chain = [*reversed(path.parents), path]  # from / down to the path
    if link := next((ancestor for ancestor in chain if os.path.islink(ancestor)), None):
        # Stop at the first symlink. Callers also pass what follows it (`_path_variants`).
        chain = chain[: chain.index(link) + 1]
    barriers = [
        ancestor
        for ancestor in chain
        if ancestor in hidden or _is_home(ancestor) or _is_closed(ancestor)
    ]
    if not barriers:
        return  # it is visible anyway
    from_first_barrier = chain[chain.index(barriers[0]) :]
    if any(map(is_private, from_first_barrier)):
        return
    if is_trusted or all(_may_share(barrier, path) for barrier in barriers):
        yield from _roots_below_barrier(barriers[-1], path, chain, hidden)


def _roots_below_barrier(
    innermost: Path, path: Path, chain: Sequence[Path], hidden: Sequence[Path]
) -> Iterator[Path]:
    """Yield what to share below the innermost barrier, for a path that may be shared.

    `chain` leads from / down to the path, or to the first symlink on the way.
    """
    target = chain[-1]
    is_home = _is_home(innermost)
    is_plain_closed_dir = innermost not in hidden and not is_home
    if innermost == target:
        # The path is the barrier itself. Naming /tmp or a home shares nothing, but naming any other
        # closed directory shares its entries.
        if is_plain_closed_dir:
            yield from _shareable_entries(innermost)
        return
    project = chain[chain.index(innermost) + 1]
    if is_home and project.name.startswith("."):  # the rest of a dot directory stays hidden
        yield _toolchain(innermost, target) or target
    elif is_plain_closed_dir and project == target and path.is_file():
        yield from _shareable_entries(innermost)  # a script imports its neighbours
    else:
        yield project


def _may_share(barrier: Path, path: Path) -> bool:
    """Return whether a path below a hidden or closed directory may be shared with a pod."""
    if _is_home(barrier):
        is_dotted = path != barrier and path.relative_to(barrier).parts[0].startswith(".")
        return not is_dotted or _toolchain(barrier, path) is not None
    # /tmp, /home and the directories above the user's home only lead to projects.
    if barrier in (*TEMP_DIRS, HOMES_DIR) or any(barrier in home.parents for home in _own_homes()):
        return True
    # Any other barrier must be the user's own temporary directory, as from `mktemp -d`.
    owners = (str(os.geteuid()), os.environ.get("SUDO_UID"))
    return _is_below(barrier, TEMP_DIRS) and str(_lstat_or_zeros(barrier).st_uid) in owners


def _toolchain(home: Path, path: Path) -> Path | None:
    """Return the directory of TOOLCHAINS that contains a path, if any."""
    return next((home / name for name in TOOLCHAINS if path.is_relative_to(home / name)), None)


def _is_home(path: Path) -> bool:
    return path == ROOT_HOME or path.parent == HOMES_DIR or path in _own_homes()


def _is_closed(path: Path) -> bool:
    """Return whether a path is a directory that other users cannot enter."""
    mode = _lstat_or_zeros(path).st_mode
    return stat.S_ISDIR(mode) and not mode & stat.S_IXOTH


def _is_listable(path: Path) -> bool:
    return bool(_lstat_or_zeros(path).st_mode & stat.S_IROTH) and not _is_closed(path)


def _shareable_entries(directory: Path) -> Iterator[Path]:
    """Yield the shareable entries of a closed directory, which cannot be shared whole."""
    entries = (path for path in _children(directory) if not (_is_closed(path) or is_private(path)))
    return islice((path for path in entries if path.is_dir() or path.is_file()), NAMED_MAX)


def _children(directory: Path) -> list[Path]:
    try:
        return list(directory.iterdir())
    except OSError as error:  # a file, removed, or not readable
        raise_if_exhausted(error)  # a lack of descriptors or memory must not look like "empty"
        return []


def _lstat_or_zeros(path: Path) -> os.stat_result:
    """Return a path's own status; all zeros if it has just been removed."""
    with suppress(OSError):
        return path.lstat()
    return os.stat_result((0,) * 10)


def _is_below(path: Path, roots: Iterable[Path]) -> bool:
    return any(path.is_relative_to(top) for top in roots)


def _outermost(paths: Iterable[Path]) -> list[str]:
    """Return the paths that are not inside another one."""
    unique = set(paths)
    return sorted(str(path) for path in unique if unique.isdisjoint(path.parents))
