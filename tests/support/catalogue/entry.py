"""What an entry of the catalogue consists of."""

from collections.abc import Callable
from textwrap import dedent

from pybernetes.primitives.dataclass import dataclass

from .application import Application

Check = Callable[[Application], None]

EARLY_ACCEPT = "connect() to a Service succeeds"
"""The limit under which a pod's refusal or silence reaches its client as a reset."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A buggy application, its twin, and the test that tells them apart."""

    name: str
    manifests: str
    """Both variants; see `manifests.py`."""
    check: Check
    """The user's test, which is the same for both. It raises `Failure`."""
    symptom: str
    """A regular expression for the failure. Any other failure is not this bug's."""
    limit: str
    """How `up` names a limit of the host that would change the verdict; empty if none would."""


def bug(manifests: str, *, symptom: str, limit: str = "") -> Callable[[Check], Entry]:
    """Turn a check into an entry. Its name and docstring describe the bug."""

    def create_entry(check: Check) -> Entry:
        name = check.__name__.replace("_", "-")
        return Entry(name, dedent(manifests), check, symptom=symptom, limit=limit)

    return create_entry
