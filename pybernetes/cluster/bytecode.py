"""Import hooks that shorten startup.

Bytecode is cached in ~/.cache/pybernetes when the installation has none and cannot write any.
uv writes no bytecode, and Python writes none with PYTHONDONTWRITEBYTECODE or into a read-only
installation. Every `up` would then compile 1,500 modules. `sys.pycache_prefix` is not used, because
it would also hide the standard library's bytecode. The environment is unchanged, so pods and other
child processes are not affected.
"""

import _imp
import marshal
import os
import struct
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from importlib import machinery, util
from pathlib import Path
from types import CodeType
from typing import Any

_Loader = Callable[[str, str], machinery.SourceFileLoader]
_SUFFIX = os.path.basename(util.cache_from_source("m.py")).removeprefix("m")


def cache_if_missing() -> None:
    """Use the cache for later imports, unless this module got bytecode in the usual place."""
    caching: Any = _caching_loader()
    if caching is None:
        return
    hook = machinery.FileFinder.path_hook(
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (caching, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )
    sys.path_hooks.insert(0, hook)
    sys.path_importer_cache.clear()


def find_own_modules(*, may_cache: bool = True) -> None:
    """Import this package's modules without a search, and ahead of pytest's assertion rewriting.

    The general import machinery takes a tenth of a cluster's startup. pytest would parse and
    compile all modules of a plugin's package again.
    """
    if not any(isinstance(each, _Finder) for each in sys.meta_path):
        caching = _caching_loader() if may_cache else None
        sys.meta_path.insert(0, _Finder(caching or _DirectLoader))


class _Finder:
    def __init__(self, loader: _Loader) -> None:
        self._loader = loader

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: object = None, /
    ) -> machinery.ModuleSpec | None:
        if not path or not name.startswith("pybernetes."):
            return None
        source = f"{path[0]}/{name.rpartition('.')[2]}.py"
        if not os.access(source, os.F_OK):  # a package
            return machinery.PathFinder.find_spec(name, path)
        spec = machinery.ModuleSpec(name, self._loader(name, source), origin=source)
        spec.has_location, spec.cached = True, _bytecode_file(source)
        return spec


def _bytecode_file(source: str) -> str:
    directory, _, file = source.rpartition("/")
    return f"{directory}/__pycache__/{file.removesuffix('.py')}{_SUFFIX}"


class _DirectLoader(machinery.SourceFileLoader):
    """Reads bytecode that matches the source's time and size (PEP 552); Python does the rest."""

    def get_code(self, fullname: str) -> CodeType | None:
        with suppress(OSError), open(_bytecode_file(self.path), "rb", buffering=0) as file:
            content, stat = file.read(), os.stat(self.path)
            source = struct.pack("<4xII", int(stat.st_mtime) & 0xFFFF_FFFF, stat.st_size)
            if content.startswith(header := util.MAGIC_NUMBER + source):
                return _unmarshal(content[len(header) :], self.path)
        return super().get_code(fullname)


def _unmarshal(content: bytes, source: str) -> CodeType:
    """Load code, which may have been compiled in another directory or installation."""
    code: CodeType = marshal.loads(content)
    _imp._fix_co_filename(code, source)  # type: ignore[attr-defined]
    return code


@cache
def _caching_loader() -> _Loader | None:
    if not __file__.endswith(".py") or os.path.exists(util.cache_from_source(__file__)):
        return None
    directory = _open_cache()
    return None if directory is None else partial(_CachingLoader, directory=directory)


def _open_cache() -> int | None:
    """Return a descriptor of the cache directory; None unless it is private to this user.

    Files are opened relative to it, so that the directory cannot be swapped after the check.
    """
    base = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    path = Path(base, "pybernetes", "bytecode")
    with suppress(OSError):  # without a cache, commands are only slower
        if path.is_absolute() and _owner_of_nearest(path) == os.geteuid():  # differs with `sudo -E`
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            dir_stat = os.fstat(directory)
            if dir_stat.st_uid == os.geteuid() and not dir_stat.st_mode & 0o077:
                return directory
            os.close(directory)
    return None


def _owner_of_nearest(path: Path) -> int:
    return next(each for each in (path, *path.parents) if each.exists()).stat().st_uid


class _CachingLoader(machinery.SourceFileLoader):
    """Caches one bytecode file per module name, validated by a leading source hash."""

    def __init__(self, name: str, path: str, *, directory: int) -> None:
        super().__init__(name, path)
        self._directory = directory

    def get_code(self, fullname: str) -> CodeType | None:
        if os.path.exists(util.cache_from_source(self.path)):
            return super().get_code(fullname)
        source = self.get_data(self.path)
        header = util.MAGIC_NUMBER + util.source_hash(source)
        file = f"{fullname}.{sys.implementation.cache_tag}.opt-{sys.flags.optimize}"
        with suppress(OSError, EOFError, ValueError), open(file, "rb", opener=self._open) as cached:
            if cached.read(len(header)) == header:
                return _unmarshal(cached.read(), self.path)
        code = self.source_to_code(source, self.path)
        self._store(file, header + marshal.dumps(code))
        return code

    def _store(self, file: str, content: bytes) -> None:
        partial_file = f"{file}.{os.getpid()}"
        try:
            with open(partial_file, "xb", opener=self._open) as output:
                output.write(content)
            os.replace(partial_file, file, src_dir_fd=self._directory, dst_dir_fd=self._directory)
        except OSError:  # a full disk: the module is compiled again next time
            with suppress(OSError):
                os.unlink(partial_file, dir_fd=self._directory)

    def _open(self, file: str, flags: int) -> int:
        return os.open(file, flags, 0o600, dir_fd=self._directory)
