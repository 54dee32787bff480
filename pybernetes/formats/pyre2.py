"""Compiles regular expressions with RE2, through the package pyre2.

google-re2 installs a package `re2`, which Python prefers to pyre2's extension module of that name.
The pytest plugin shares the user's environment, so both must keep working.
"""

import sys
from functools import lru_cache
from importlib import import_module, util
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, FileFinder
from types import ModuleType
from typing import Any, Final

MODULE: Final = "re2"
PROGRAM_BYTES_MAX: Final = 8 << 20
"""RE2's default limit."""


class Re2Error(ValueError):
    """A pattern that RE2 rejects, with its message."""


def compile(pattern: str, bytes_max: int = PROGRAM_BYTES_MAX) -> Any:
    """Return a pattern that is compiled within this much memory. Raises Re2Error."""
    re2 = _module()
    # By default, pyre2 falls back to Python's `re` for a pattern that RE2 rejects.
    re2.set_fallback_notification(re2.FALLBACK_EXCEPTION)
    try:
        return re2.compile(pattern, re2.ASCII, max_mem=bytes_max)
    except (re2.error, OverflowError) as error:
        raise Re2Error(str(error)) from None
    finally:
        re2.purge()  # its cache keeps patterns of any size, and ignores max_mem


@lru_cache(maxsize=1)
def _module() -> ModuleType:
    """Import pyre2 on first use, because few processes need it. Raises ImportError."""
    visible = util.find_spec(MODULE)
    if visible is None or isinstance(visible.loader, ExtensionFileLoader):
        return import_module(MODULE)
    # Another package hides pyre2, so search the path for extension modules only.
    for directory in sys.path:
        spec = FileFinder(directory, (ExtensionFileLoader, EXTENSION_SUFFIXES)).find_spec(MODULE)
        if spec and spec.loader:
            module = util.module_from_spec(spec)
            spec.loader.exec_module(module)
            # Cython has registered it, but the user's `import re2` must still get the other one.
            if sys.modules.get(MODULE) is module:
                del sys.modules[MODULE]
            return module
    raise ImportError(f"pyre2 is not installed; {visible.origin} is another package's module")
