"""Loads `releases.toml`, the table of what differs between the Kubernetes releases we emulate.

The header of that file explains its keys. `releases.py` answers questions from the table.
"""

import tomllib
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from pybernetes.primitives.dataclass import dataclass

PATH = Path(__file__).with_name("releases.toml")


@dataclass(frozen=True, slots=True)
class Feature:
    """What a release or a feature gate adds to the API."""

    name: str
    """The name of the gate, or a release such as `1.33`."""
    history: str
    """The states by release. `31- 33+ 35!` is off from 1.31, on from 1.33, locked from 1.35."""
    lists: Mapping[str, list[str]]
    """The parts of the API that belong to the feature, under keys such as `fields`."""

    @property
    def is_gate(self) -> bool:
        """Whether it is a feature gate, rather than a release."""
        return not self.name[0].isdigit()

    def state(self, minor: int) -> str:
        """Return the state in a release: `-` (off), `+` (on), `!` (locked on), "" (absent)."""
        state = ""
        for step in self.history.split():
            since_minor = int(step[:-1])
            if since_minor <= minor:
                state = step[-1]
        return state

    def is_on(self, minor: int) -> bool:
        """Whether the feature is on by default in a release."""
        return self.state(minor) in ("+", "!")


@dataclass(frozen=True, slots=True)
class Table:
    """The contents of `releases.toml`."""

    releases: tuple[Feature, ...]
    """For each release, the parts of the API that it added or removed without a feature gate."""
    gates: Mapping[str, Feature]
    """The feature gates that a user can switch, by name."""
    fixed: Mapping[str, Feature]
    """The gates that cannot be switched."""
    unimplemented: frozenset[str]
    """The gates whose feature Pybernetes lacks."""


@cache
def load() -> Table:
    """Return the table; loaded once."""
    tree: dict[str, Any] = tomllib.loads(PATH.read_text())
    releases = []
    for minor, lists in tree["since"].items():
        releases.append(Feature(f"1.{minor}", f"{minor}!", lists))
        if removed := lists.pop("removed", None):
            # Removed fields are a feature that is on until this release.
            releases.append(Feature(f"1.{minor} removed", f"0+ {minor}-", {"fields": removed}))
    gates = {}
    for name, entry in tree["gates"].items():
        history = entry.pop("history")
        gates[name] = Feature(name, history, lists=entry)
    fixed = {
        name: Feature(name, history, lists={})
        for history, names in tree["fixed"].items()
        for name in names.split()
    }
    return Table(
        releases=tuple(releases),
        gates=gates,
        fixed=fixed,
        unimplemented=frozenset(tree["unimplemented"].split()),
    )
