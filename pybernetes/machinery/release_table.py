"""Reads `releases.toml`, whose header explains the keys."""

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
    history: str
    """Such as `31- 33+ 35!`: off from 1.31, on from 1.33, locked from 1.35."""
    lists: Mapping[str, list[str]]
    """The entry's other keys."""

    @property
    def is_gate(self) -> bool:
        """Whether it is a feature gate, rather than a release."""
        return not self.name[0].isdigit()

    def state(self, minor: int) -> str:
        """Return `-`, `+` or `!`; empty before the feature existed."""
        steps = [step for step in self.history.split() if int(step[:-1]) <= minor]
        return steps[-1][-1] if steps else ""

    def is_on(self, minor: int) -> bool:
        """Whether the feature is on by default in a release."""
        return self.state(minor) in ("+", "!")


@dataclass(frozen=True, slots=True)
class Table:
    """All features."""

    releases: tuple[Feature, ...]
    """What arrived, or was removed, without a gate."""
    gates: Mapping[str, Feature]
    fixed: Mapping[str, Feature]
    """The gates that cannot be switched."""
    unimplemented: frozenset[str]


@cache
def load() -> Table:
    """Return the table; loaded once."""
    tree: dict[str, Any] = tomllib.loads(PATH.read_text())
    releases = []
    for minor, lists in tree["since"].items():
        releases.append(Feature(f"1.{minor}", f"{minor}!", lists))
        if removed := lists.pop("removed", None):
            releases.append(Feature(f"1.{minor} removed", f"0+ {minor}-", {"fields": removed}))
    return Table(
        tuple(releases),
        {name: Feature(name, entry.pop("history"), entry) for name, entry in tree["gates"].items()},
        {
            name: Feature(name, history, {})
            for history, names in tree["fixed"].items()
            for name in names.split()
        },
        frozenset(tree["unimplemented"].split()),
    )
