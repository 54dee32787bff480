"""The result of one check."""

from typing import Final, NamedTuple

from pybernetes.machinery.host_restrictions import Restriction

OK: Final = "ok"
WARNING: Final = "warning"
"""A feature is missing, but pods run and are reachable."""
ERROR: Final = "error"


class Check(NamedTuple):
    """One line of the report, and one element of its JSON form."""

    name: str
    status: str
    message: str
    fix: str = ""


def check(name: str, restriction: Restriction | None, otherwise: str, status: str = ERROR) -> Check:
    """Return a check that has `status` if there is a restriction, and else passes."""
    return Check(name, status, *restriction) if restriction else Check(name, OK, otherwise)
