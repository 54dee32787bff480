"""Finds our dependencies that another package has overwritten. Installers do not report that."""

from collections.abc import Iterator
from importlib import util
from pathlib import Path
from typing import Final, NamedTuple


class Conflict(NamedTuple):
    """Two packages on PyPI that install the same module."""

    module: str
    needed: str
    other: str
    line_of_other: bytes
    """Only the other package's `__init__.py` has this."""
    effect: str

    @property
    def cause(self) -> str:
        """What has happened, and what fails because of it."""
        return f"the package {self.other} has overwritten {self.needed}, so {self.effect}"

    @property
    def fix(self) -> str:
        """What the user can do."""
        return (
            f"uninstall {self.other} and reinstall {self.needed}, or give Pybernetes a virtualenv"
            " of its own"
        )


CONFLICTS: Final = (
    Conflict(
        module="jwt",
        needed="PyJWT",
        other="jwt",
        line_of_other=b"from .jwa import",
        effect="ServiceAccount tokens cannot be issued, and pods that mount one do not start",
    ),
    Conflict(
        module="bcrypt",
        needed="bcrypt",
        other="py-bcrypt",
        line_of_other=b"from bcrypt._bcrypt import *",
        effect="an Ingress cannot check bcrypt passwords",
    ),
)


def find() -> Iterator[Conflict]:
    """Yield the conflicts in this environment. Nothing is imported."""
    for conflict in CONFLICTS:
        spec = util.find_spec(conflict.module)
        if spec is None or spec.origin is None:
            continue
        if conflict.line_of_other in Path(spec.origin).read_bytes():
            yield conflict
