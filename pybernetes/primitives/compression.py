"""Imports the compression modules that a Python may lack, for an archive that needs one.

Python has such a module only if the library's headers were installed when it was compiled.
"""

from contextlib import suppress
from importlib import import_module
from types import ModuleType
from typing import NamedTuple


class MissingCompression(Exception):
    """A compression module is missing. The message names the fix."""


class Compression(NamedTuple):
    """A compression format whose module is optional."""

    name: str
    module_name: str
    debian_package: str
    fedora_package: str

    def load(self) -> ModuleType:
        """Import the module. Raises MissingCompression."""
        try:
            return import_module(self.module_name)
        except ImportError as error:
            raise MissingCompression(f"{self.cause}; {self.fix}") from error

    def is_available(self) -> bool:
        """Return whether this Python has the module."""
        with suppress(MissingCompression):
            self.load()
            return True
        return False

    @property
    def cause(self) -> str:
        return f"this Python lacks the module {self.module_name}, so it cannot read {self.name}"

    @property
    def fix(self) -> str:
        return (
            f"install {self.debian_package} (on Fedora, {self.fedora_package}),"
            " and compile Python again"
        )


ZSTD = Compression("zstd", "compression.zstd", "libzstd-dev", "libzstd-devel")
BZIP2 = Compression("bzip2", "bz2", "libbz2-dev", "bzip2-devel")
XZ = Compression("xz", "lzma", "liblzma-dev", "xz-devel")
OPTIONAL = (ZSTD, BZIP2, XZ)
