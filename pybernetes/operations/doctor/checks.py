"""The result of one check of `pybernetes doctor`."""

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
    """Return the result of a check that looked for a restriction of the host.

    If one was found, the result has `status`, with the restriction's cause and fix. If not, the
    result is OK, and `otherwise` is its message.
    """
    if restriction:
        return Check(name, status, restriction.cause, restriction.fix)
    return Check(name, OK, otherwise)
